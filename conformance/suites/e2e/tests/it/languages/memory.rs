//! JavaScript and Python never free their memory, so an instance that has grown is replaced between
//! two batches.

use e2e::{Host, Kv, Table, edited};

/// The additional memory that an instance may use before it is replaced, so that the test sees it
/// grow.
const MORE: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_javascript_sink_that_has_grown_gets_a_new_instance() {
    grows_and_is_replaced("kv-javascript").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_python_sink_that_has_grown_gets_a_new_instance() {
    grows_and_is_replaced("kv-python").await;
}

async fn grows_and_is_replaced(component: &str) {
    let kv = Kv::start(component).await.unwrap();
    let table = kv
        .world
        .table(&[("k", "int"), ("v", "text")])
        .await
        .unwrap();

    // With this setting, a new instance is made before every write. This also shows how large a new
    // instance is.
    let mut host = host(&kv, &table, 0);
    let first = kv.caught_up(&table, &mut host).await.unwrap().epoch;
    for k in 1..=3 {
        change(&kv, &table, k, "small").await;
        let stored = kv.caught_up(&table, &mut host).await.unwrap();
        assert_eq!(stored.epoch, first, "somebody had to claim it again");
    }
    let output = host.kill_9().unwrap().output;
    let sizes = output.split("its memory has grown to ").skip(1);
    let sizes = sizes.map(|rest| rest.split(' ').next().unwrap().parse::<usize>().unwrap());
    let sizes: Vec<_> = sizes.collect();
    assert!(sizes.len() >= 3, "{output}");

    // Now an instance is replaced only after it has grown.
    let mut host = self::host(&kv, &table, sizes.iter().max().unwrap() + MORE);
    let epoch = kv.caught_up(&table, &mut host).await.unwrap().epoch;
    change(&kv, &table, 4, "small").await;
    kv.caught_up(&table, &mut host).await.unwrap();
    assert!(!is_renewed(&host), "{}", host.output());
    let mut k = 5;
    while !is_renewed(&host) {
        assert!(k < 100, "it does not grow:\n{}", host.output());
        change(&kv, &table, k, &"large".repeat(40_000)).await;
        let stored = kv.caught_up(&table, &mut host).await.unwrap();
        assert_eq!(stored.epoch, epoch, "somebody had to claim it again");
        k += 1;
    }
    change(&kv, &table, k, "last").await;
    kv.caught_up(&table, &mut host).await.unwrap();
    assert!(!host.output().contains("trying again"), "{}", host.output());
}

/// Starts a worker that replaces instances with more than this many bytes.
fn host(kv: &Kv, table: &Table, renew_above: usize) -> Host {
    let limits = format!("[limits]\nrenew_above = \"{renew_above}B\"");
    let config = edited(&kv.config(table).unwrap(), "[limits]", &limits);
    kv.host_with(&config).unwrap()
}

/// Inserts new rows, and changes and deletes others.
async fn change(kv: &Kv, table: &Table, k: u32, v: &str) {
    let t = &table.name;
    let kept = k + 1000;
    let before = k - 1;
    let insert = format!("INSERT INTO {t} VALUES ({k}, '{v}'), ({kept}, '{v}')");
    let update = format!("UPDATE {t} SET v = 'changed' WHERE k = {k}");
    let delete = format!("DELETE FROM {t} WHERE k = {before}");
    kv.world.sql(&[&insert, &update, &delete]).await.unwrap();
}

fn is_renewed(host: &Host) -> bool {
    host.output().contains("the sink gets a new instance")
}
