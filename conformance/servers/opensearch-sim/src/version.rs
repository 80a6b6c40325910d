//! The rules by which a write may replace a document.

/// What a write demands of the stored document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// Nothing: the version is increased by one.
    Any,
    /// There must be none.
    Absent,
    /// It must not have changed since it was read.
    Unchanged { seq_no: u64, primary_term: u64 },
    /// Its version must be lower than this one, or there must be none.
    Newer(i64),
    /// The same, but an equal version is allowed, too.
    NewerOrEqual(i64),
}

/// The primary term of every document, because there is no other copy that could take over.
pub(crate) const PRIMARY_TERM: u64 = 1;

/// What is known about a document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Current {
    pub(crate) version: i64,
    pub(crate) seq_no: u64,
    /// The document was deleted, but its version is still known.
    pub(crate) is_deleted: bool,
}

impl Condition {
    /// Whether the version is given, and not counted by the server.
    pub(crate) fn is_external(self) -> bool {
        matches!(self, Self::Newer(_) | Self::NewerOrEqual(_))
    }

    /// Returns the version of the new document, or why it may not be written.
    pub(crate) fn admit(self, current: Option<Current>) -> Result<i64, String> {
        let live = current.filter(|current| !current.is_deleted);
        let next = current.map_or(1, |current| current.version + 1);
        let (given, is_conflict, than) = match self {
            Self::Any => return Ok(next),
            Self::Absent => {
                return match live {
                    None => Ok(next),
                    Some(Current { version, .. }) => Err(format!(
                        "document already exists (current version [{version}])"
                    )),
                };
            }
            Self::Unchanged {
                seq_no,
                primary_term,
            } => {
                let found = match live {
                    Some(live) if (live.seq_no, PRIMARY_TERM) == (seq_no, primary_term) => {
                        return Ok(next);
                    }
                    Some(live) => format!(
                        " current document has seqNo [{}] and primary term [{PRIMARY_TERM}]",
                        live.seq_no
                    ),
                    None => " but no document was found".into(),
                };
                return Err(format!(
                    "required seqNo [{seq_no}], primary term [{primary_term}].{found}"
                ));
            }
            Self::Newer(given) => {
                let is_conflict = |current: Current| current.version >= given;
                (
                    given,
                    current.is_some_and(is_conflict),
                    "higher or equal to",
                )
            }
            Self::NewerOrEqual(given) => {
                let is_conflict = |current: Current| current.version > given;
                (given, current.is_some_and(is_conflict), "higher than")
            }
        };
        match current {
            Some(current) if is_conflict => Err(format!(
                "current version [{}] is {than} the one provided [{given}]",
                current.version
            )),
            _ => Ok(given),
        }
    }
}
