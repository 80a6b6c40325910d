//! Waits until turbopuffer has indexed a snapshot, before readers switch to it.
//!
//! | backlog | effect on a search | what the sink does |
//! | --- | --- | --- |
//! | above [`SEARCHABLE_BACKLOG_BYTES`] | it can miss documents | waits, until the host's `limits.idle_timeout` ends the call |
//! | smaller | it is slower | waits for a limited time |

use std::cmp::Reverse;

use mz_sink_guest::convergent::{Place, Unsent};
use mz_sink_guest::{Clock, Http, Level, Log};

use crate::client::Trouble;
use crate::requests::{Load, Loads};
use crate::sink::Turbopuffer;

/// Even eventually consistent queries search this much unindexed data.
const SEARCHABLE_BACKLOG_BYTES: u64 = 128 << 20;

/// The number of a view's largest namespaces whose index is awaited. Smaller ones are indexed sooner.
const MAX_AWAITED: usize = 32;

/// How long a namespace must report no backlog if its row count shows that its metadata is behind.
const METADATA_LAG_MS: u64 = 10_000;

/// How long a searchable backlog is awaited: in all, and while it does not change. A full backlog takes
/// about 100 s to index.
const MAX_WAIT_MS: u64 = 5 * 60 * 1000;
const MAX_STALL_MS: u64 = 60 * 1000;

const POLL_MS: u32 = 500;

/// A namespace whose index is awaited.
struct Awaited {
    view: usize,
    namespace: String,
    load: Load,
}

/// What the metadata of the awaited namespaces reports.
enum Reading {
    /// The largest backlog.
    Backlog { bytes: u64 },
    /// No backlog. turbopuffer reports one late, so the reading counts only once it has held for this long.
    Indexed { after_ms: u64 },
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Waits until searches find every document of the new incarnations. All views share the wait.
    pub(crate) fn await_index(
        &self,
        places: &[Option<Place>],
        loads: Vec<Loads>,
    ) -> Result<(), Unsent> {
        let loaded = places.iter().flatten().filter(|place| place.is_new);
        let names = Vec::from_iter(loaded.map(|place| place.name.as_str())).join(",");
        let host = self.client.host();
        let log = |message| host.log(Level::Info, message, &[("namespace", &names)]);
        let awaited = largest(loads);
        let mut backlog = None;
        let mut changed_ms = 0;
        let mut indexed_since_ms = None;
        let started_ns = host.monotonic_ns();
        let mut waited_ms = 0;
        loop {
            match self.read_backlog(&awaited)? {
                Reading::Indexed { after_ms } => {
                    let since_ms = *indexed_since_ms.get_or_insert(waited_ms);
                    if waited_ms - since_ms >= after_ms {
                        return Ok(());
                    }
                }
                Reading::Backlog { bytes } => {
                    indexed_since_ms = None;
                    if backlog.is_none() {
                        log("waiting for turbopuffer to index the snapshot");
                    }
                    if backlog.replace(bytes) != Some(bytes) {
                        changed_ms = waited_ms;
                    }
                    let is_slow =
                        waited_ms >= MAX_WAIT_MS || waited_ms - changed_ms >= MAX_STALL_MS;
                    if is_slow && bytes <= SEARCHABLE_BACKLOG_BYTES {
                        log("the snapshot is searchable, but slower until it is fully indexed");
                        return Ok(());
                    }
                }
            }
            host.sleep_ms(POLL_MS);
            let elapsed_ms = host.monotonic_ns().saturating_sub(started_ns) / 1_000_000;
            waited_ms = elapsed_ms.max(waited_ms + u64::from(POLL_MS));
        }
    }

    fn read_backlog(&self, awaited: &[Awaited]) -> Result<Reading, Unsent> {
        let mut backlog = None;
        let mut after_ms = 0;
        for Awaited {
            view,
            namespace,
            load,
        } in awaited
        {
            let read = || self.client.metadata(namespace);
            let response = if self.is_long_snapshot {
                self.client.retrying(read)
            } else {
                read()
            };
            let metadata = match response {
                Ok(metadata) => metadata,
                Err(Trouble::NoNamespace(_)) => return Err(Unsent::Missing(*view)),
                // One request is too small to leave a backlog that hides documents.
                Err(_) if load.requests <= 1 => continue,
                Err(trouble) => return Err(trouble.of_idempotent().into()),
            };
            if metadata["index"]["status"] == "updating" {
                let bytes = metadata["index"]["unindexed_bytes"].as_u64().unwrap_or(0);
                backlog = backlog.max(Some(bytes));
                if bytes > SEARCHABLE_BACKLOG_BYTES {
                    break;
                }
            } else if load.requests > 1 {
                let rows = metadata["approx_row_count"].as_u64();
                let lag_ms = if rows.is_some_and(|rows| rows < load.rows) {
                    METADATA_LAG_MS
                } else {
                    POLL_MS.into()
                };
                after_ms = after_ms.max(lag_ms);
            }
        }
        Ok(match backlog {
            Some(bytes) => Reading::Backlog { bytes },
            None => Reading::Indexed { after_ms },
        })
    }
}

/// The largest namespaces of each view.
fn largest(loads: Vec<Loads>) -> Vec<Awaited> {
    let mut awaited = Vec::new();
    for (view, loads) in loads.into_iter().enumerate() {
        let mut loads = Vec::from_iter(loads);
        loads.sort_by_key(|(_, load)| Reverse(load.rows));
        for (namespace, load) in loads.into_iter().take(MAX_AWAITED) {
            awaited.push(Awaited {
                view,
                namespace,
                load,
            });
        }
    }
    awaited
}
