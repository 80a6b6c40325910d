use super::*;

/// Runs [`Demand::assign`] with an age limit of 100 s. Each hold is given as its timestamp and the
/// second at which it was opened.
fn assign(
    holds: &[(u64, u64)],
    resume: ResumePoint,
    now: u64,
) -> (Option<usize>, Option<usize>, bool) {
    let hold = |&(time, opened)| Hold {
        time,
        opened: Duration::from_secs(opened),
        shards: ["s".into()].into(),
    };
    let holds: Vec<_> = holds.iter().map(hold).collect();
    let demand = Demand {
        shard: "s",
        resume,
        limit: Duration::from_secs(100),
    };
    let other = Demand {
        shard: "created later",
        ..demand
    };
    assert!(other.assign(&holds, Duration::ZERO).wants_new);
    let found = demand.assign(&holds, Duration::from_secs(now));
    (found.floor, found.next, found.wants_new)
}

fn at(committed: u64) -> ResumePoint {
    ResumePoint {
        committed: Some(committed),
        is_loading: false,
    }
}

#[test]
fn a_hold_is_released_only_after_the_frontier_has_passed_its_successor() {
    assert_eq!(assign(&[], at(5), 0), (None, None, true));
    assert_eq!(assign(&[(10, 0)], at(15), 19), (Some(0), None, false));
    assert_eq!(assign(&[(10, 0)], at(15), 20), (Some(0), None, true));
    let both = [(10, 0), (30, 20)];
    assert_eq!(assign(&both, at(31), 99), (Some(0), Some(1), false));
    assert_eq!(assign(&both, at(32), 21), (Some(1), None, false));
}

#[test]
fn only_a_snapshot_keeps_a_hold_past_the_limit() {
    assert_eq!(
        assign(&[(10, 0), (30, 20)], at(15), 100),
        (None, Some(1), false)
    );
    let loading = ResumePoint {
        committed: None,
        is_loading: true,
    };
    assert_eq!(assign(&[(10, 0)], loading, 9999), (None, Some(0), false));
}
