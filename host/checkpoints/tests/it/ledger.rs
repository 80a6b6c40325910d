//! The contract of ledger stores, and what is special about files.
#![allow(
    clippy::single_range_in_vec_init,
    reason = "an update deletes a list of ranges"
)]

use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use mz_sink_checkpoints::ledger::{FileLedger, LedgerKeys, PostgresLedger};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_driver::ledger::{LedgerStore, MemoryLedger, StoreError, StoredManifest, Update};

fn update(expected: Option<&str>, version: &str, delete: Vec<Range<u64>>, pages: &[u64]) -> Update {
    Update {
        expected: expected.map(Into::into),
        manifest: StoredManifest {
            version: version.into(),
            json: format!("manifest {version}"),
        },
        delete,
        pages: pages.iter().map(|id| (*id, page(version))).collect(),
        is_durable: pages.len().is_multiple_of(2),
    }
}

fn page(version: &str) -> Vec<u8> {
    [version.as_bytes(), &[0, 255]].concat().repeat(30_000)
}

/// `open` returns another worker's access to the same ledger, and `other` is that of another sink.
async fn contract<S: LedgerStore>(open: impl Fn() -> S, mut other: S) {
    let mut a = open();
    let mut b = open();
    assert_eq!(a.load().await, Ok(None));
    assert_eq!(a.page(0).await, Ok(None));
    assert_eq!(a.remove().await, Ok(()));
    assert_eq!(
        a.commit(update(Some("0"), "1", vec![], &[])).await,
        Ok(false)
    );
    assert_eq!(
        a.commit(update(None, "1", vec![], &[0, 1, 2])).await,
        Ok(true)
    );
    assert_eq!(
        other.commit(update(None, "x", vec![0..9], &[1])).await,
        Ok(true)
    );

    // An update with another version changes nothing.
    for expected in [None, Some("0")] {
        assert_eq!(
            b.commit(update(expected, "2", vec![0..9], &[7])).await,
            Ok(false)
        );
    }
    assert_eq!(b.load().await.unwrap().unwrap().json, "manifest 1");
    assert_eq!(
        (b.page(1).await, b.page(7).await),
        (Ok(Some(page("1"))), Ok(None))
    );

    // Pages are deleted before others are added.
    let next = update(Some("1"), "2", vec![0..1, 2..u64::MAX >> 1], &[2, 3]);
    assert_eq!(b.commit(next).await, Ok(true));
    assert_eq!(
        a.commit(update(Some("1"), "3", vec![], &[])).await,
        Ok(false)
    );
    for (id, version) in [(0, None), (1, Some("1")), (2, Some("2")), (3, Some("2"))] {
        assert!(a.page(id).await == Ok(version.map(page)), "page {id}");
    }

    let mut expected = "2".to_owned();
    for round in 0..20 {
        let racing = |who| update(Some(&expected), &format!("{who}{round}"), vec![], &[9]);
        let (of_a, of_b) = tokio::join!(a.commit(racing("a")), b.commit(racing("b")));
        assert_ne!(of_a.unwrap(), of_b.unwrap(), "exactly one wins");
        expected = a.load().await.unwrap().unwrap().version;
        assert!(a.page(9).await == Ok(Some(page(&expected))));
    }

    a.remove().await.unwrap();
    assert_eq!(
        b.commit(update(Some(&expected), "4", vec![], &[])).await,
        Ok(false)
    );
    assert_eq!((b.load().await, b.page(1).await), (Ok(None), Ok(None)));
    assert!(other.page(1).await == Ok(Some(page("x"))));
}

#[tokio::test]
async fn a_file_keeps_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    let open = |name| FileLedger::new(folder.path().join("new").join(name));
    contract(|| open("a"), open("b")).await;
    let mode = fs::metadata(folder.path().join("new/b"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o077, 0);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_keeps_the_contract() {
    let database = postgres_server::database().await.unwrap();
    let open = |sink_id: &str| {
        let url = database.url();
        let connect = move || {
            ConnectOptions::parse(Names::materialize(), &url, None).map_err(|error| error.message())
        };
        let keys = LedgerKeys {
            own: sink_id.into(),
            borrowed: None,
        };
        PostgresLedger::following(Arc::new(keys.into()), "state".into(), Arc::new(connect))
    };
    contract(|| open("a"), open("b")).await;
}

#[tokio::test]
async fn the_store_of_the_simulator_keeps_the_contract() {
    let ledger = MemoryLedger::default();
    contract(|| ledger.clone(), MemoryLedger::default()).await;
}

#[tokio::test]
async fn a_file_that_is_not_a_ledger_is_never_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notes");
    fs::write(&path, "notes ".repeat(100)).unwrap();
    let mut ledger = FileLedger::new(path.clone());
    assert_eq!(ledger.load().await, Err(StoreError::Corrupt));
    ledger.remove().await.unwrap();
    assert_eq!(
        fs::read(folder.path().join("notes.damaged")).unwrap().len(),
        600
    );

    let foreign = rusqlite::Connection::open(&path).unwrap();
    foreign.execute_batch("CREATE TABLE pages (mine)").unwrap();
    assert!(matches!(ledger.load().await, Err(StoreError::Unusable(_))));
    assert!(ledger.remove().await.is_err() && path.exists());
}
