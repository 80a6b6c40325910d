use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::*;

const LARGE: u64 = 300 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn reserve(tenant: &BudgetShare, memory: u64) -> impl Future<Output = Reserved> + use<> {
    tenant.reserve("a", MemoryBudget::default(), memory, false)
}

/// Queues large reads, given as `(tenant, name, seconds, is_continuation)`, and returns their names
/// in the order in which they were served.
async fn order(reads: &[(&BudgetShare, char, u32, bool)]) -> String {
    let served = Arc::new(Mutex::new(String::new()));
    let mut tasks = JoinSet::new();
    for &(tenant, name, seconds, is_continuation) in reads {
        let reserve = tenant.reserve("a", MemoryBudget::default(), LARGE, is_continuation);
        let served = served.clone();
        tasks.spawn(async move {
            let _reserved = reserve.await;
            lock(&served).push(name);
            sleep(SECOND * seconds).await;
        });
    }
    tasks.join_all().await;
    lock(&served).clone()
}

#[tokio::test(start_paused = true)]
async fn tenants_get_equal_time_however_many_reads_they_queue() {
    let pools = BudgetPools::default();
    let slow = pools.share();
    let quick = pools.share();
    let mut reads = vec![(&slow, 's', 3, false); 3];
    reads.extend([(&quick, 'q', 1, false); 5]);
    assert_eq!(order(&reads).await, "sqqqsqqs");
}

#[tokio::test(start_paused = true)]
async fn a_started_snapshot_goes_before_its_tenants_reads_and_after_a_minute_before_all() {
    let pools = BudgetPools::default();
    let one = pools.share();
    let other = pools.share();
    let mut reads = vec![(&one, 'n', 1, false); 3];
    reads.extend([(&one, '1', 1, true), (&one, '2', 1, true)]);
    assert_eq!(order(&reads).await, "n12nn");

    let mut reads = vec![(&one, 'n', 1000, false), (&one, '1', 1, true)];
    reads.extend([(&other, 'o', 1, false); 2]);
    assert_eq!(order(&reads).await, "n1oo");
}

#[tokio::test(start_paused = true)]
async fn a_read_above_the_budget_runs_alone_and_blocks_no_small_read_or_other_environment() {
    let tenant = BudgetShare::default();
    let huge = reserve(&tenant, 1 << 40).await;
    assert!(timeout(SECOND, reserve(&tenant, 65 << 20)).await.is_err());
    drop(reserve(&tenant, 64 << 20).await);
    let elsewhere = tenant.reserve("b", MemoryBudget::default(), LARGE, false);
    drop(elsewhere.await);
    drop(huge);
    drop(reserve(&tenant, LARGE).await);
}
