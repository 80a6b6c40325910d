//! The qualified name of a sink.

/// The tenant and the name of a sink.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SinkName {
    /// The tenant.
    pub tenant: String,
    /// The name among the sinks of this tenant.
    pub sink: String,
}

impl std::fmt::Display for SinkName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.tenant, self.sink)
    }
}
