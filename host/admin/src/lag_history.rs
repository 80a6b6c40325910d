//! The recent lag of each sink, so that the page opens with its graphs filled.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::access::Scope;
use crate::fleet::Fleet;
use crate::record::Name;
use crate::status::lag;

/// The page continues the series with the same step and length.
const STEP: Duration = Duration::from_secs(2);
const SAMPLES: usize = 60;

/// Milliseconds by sink, oldest first.
#[derive(Default)]
pub(crate) struct LagHistory(Mutex<BTreeMap<Name, VecDeque<u64>>>);

impl LagHistory {
    /// Samples the fleet on the current runtime, if there is one, until the result is dropped.
    pub fn start(fleet: Fleet) -> Arc<Self> {
        let history = Arc::new(Self::default());
        let weak = Arc::downgrade(&history);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                while let Some(history) = weak.upgrade() {
                    history.sample(&fleet);
                    tokio::time::sleep(STEP).await;
                }
            });
        }
        history
    }

    fn sample(&self, fleet: &Fleet) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|name, _| fleet.get(name).is_some());
        for sink in fleet.seen_by(&Scope::Operator) {
            let samples = all.entry(sink.name.clone()).or_default();
            samples.extend(lag(sink.progress.current_frontier()).map(|lag| lag.as_millis() as u64));
            if samples.len() > SAMPLES {
                samples.pop_front();
            }
        }
    }

    pub fn seen_by(&self, scope: &Scope) -> BTreeMap<String, Vec<u64>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let visible = all.iter().filter(|(name, _)| scope.has(name));
        visible
            .map(|(name, samples)| (name.to_string(), samples.clone().into()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Record;

    #[test]
    fn a_tenant_sees_only_its_own_current_sinks() {
        let (fleet, history) = (Fleet::default(), LagHistory::default());
        for name in ["a/kept", "a/removed", "b/other"] {
            fleet.add(Record::new(
                name.parse().expect("a name"),
                name.into(),
                false,
            ));
        }
        history.sample(&fleet);
        fleet.retain(|name| name.sink != "removed");
        history.sample(&fleet);
        assert!(
            history
                .seen_by(&Scope::Tenant("a".into()))
                .keys()
                .eq(["a/kept"])
        );
    }
}
