//! How a sink is named in the admin API and in its folder.

use std::path::PathBuf;

use mz_sink_admin::Name;
use mz_sink_config::tenants::{SinkName, TenantSink};
use mz_sink_runtime::state::pause_file;

/// The name of a sink in the directory.
pub fn sink_name(name: &Name) -> SinkName {
    SinkName {
        tenant: name.tenant.clone(),
        sink: name.sink.clone(),
    }
}

pub(crate) fn admin_name(name: &SinkName) -> Name {
    Name {
        tenant: name.tenant.clone(),
        sink: name.sink.clone(),
    }
}

pub(crate) fn pause_file(sink: &TenantSink) -> Option<PathBuf> {
    let folder = sink.config.buffer.dir.as_ref()?;
    sink.paused.is_none().then(|| folder.join(pause_file::NAME))
}
