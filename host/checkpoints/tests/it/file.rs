//! The store in a file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use mz_sink_checkpoints::{Disk, FileCheckpoint, SystemDisk};
use mz_sink_core::batch::SinkError;
use mz_sink_driver::CheckpointStore;

use crate::contract::{self, text};
use crate::faults::{Fault, Faulty};
use crate::model::ModelDisk;

fn file(folder: &tempfile::TempDir) -> PathBuf {
    folder.path().join("orders.checkpoint")
}

#[tokio::test]
async fn the_contract_holds_on_the_disk_of_the_system_and_on_the_model() {
    let folder = tempfile::tempdir().unwrap();
    contract::compares_and_replaces(|| FileCheckpoint::new(file(&folder))).await;
    let disk = ModelDisk::default();
    contract::compares_and_replaces(|| FileCheckpoint::on(disk.clone(), "a/b".into())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn several_workers_lose_no_change() {
    let folder = tempfile::tempdir().unwrap();
    contract::loses_no_change_of_several_workers(|| FileCheckpoint::new(file(&folder))).await;
}

/// Replaces a checkpoint, or writes the first one, with each fault at each system call. Returns how
/// many system calls there were. `after` gives the disks that may be found then.
async fn fails_everywhere<D: Disk>(
    new: impl Fn() -> (D, PathBuf),
    after: impl Fn(&D) -> Vec<D>,
) -> usize {
    let mut most = 0;
    for before in [None, Some(text(1, "before"))] {
        for fault in Fault::ALL {
            for call in 0.. {
                let (disk, path) = new();
                let whole = || FileCheckpoint::on(disk.clone(), path.clone());
                if let Some(before) = &before {
                    // There is a previous one, too.
                    let first = text(1, "first");
                    whole().replace(None, &first).await.unwrap();
                    whole().replace(Some(&first), before).await.unwrap();
                }
                let faulty = Faulty::after(disk.clone(), call, fault);
                let mut store = FileCheckpoint::on(faulty.clone(), path.clone());
                let next = text(2, "next");
                let mut said = store.prepare(before.as_deref(), &next).await;
                if said.is_ok() {
                    said = store.replace(before.as_deref(), &next).await;
                }
                let Some(met) = faulty.met() else {
                    assert_eq!(said, Ok(()));
                    most = most.max(call);
                    break;
                };
                let what = format!("{fault:?} at {met}, call {call}");
                let texts = [before.as_deref(), Some(next.as_str())];
                for disk in after(&disk) {
                    let mut found = FileCheckpoint::on(disk, path.clone());
                    contract::is_whole_after(&said, texts, &mut found, &what).await;
                }
            }
        }
    }
    most
}

#[tokio::test]
async fn a_fault_at_any_system_call_leaves_the_old_checkpoint_or_the_new_one() {
    let folders = std::sync::Mutex::new(Vec::new());
    let new = || {
        let folder = tempfile::tempdir().unwrap();
        let path = file(&folder);
        folders.lock().unwrap().push(folder);
        (SystemDisk, path)
    };
    let calls = fails_everywhere(new, |disk| vec![*disk]).await;
    assert!(calls > 10, "only {calls}");
}

/// What was not synced is gone, there, or cut in half.
#[tokio::test]
async fn a_power_loss_after_any_system_call_does_the_same() {
    let new = || (ModelDisk::default(), "a/b".into());
    fails_everywhere(new, ModelDisk::after_power_loss).await;
}

/// Somebody may have acted on what `read` said.
#[tokio::test]
async fn what_was_read_is_still_there_after_a_power_loss() {
    let store = |disk: ModelDisk| FileCheckpoint::on(disk, "a/b".into());
    // The first change ends with this call, and the program ends before it.
    let disks = (0..20).map(|calls| {
        let disk = ModelDisk::default();
        let faulty = Faulty::after(disk.clone(), calls, Fault::EndBefore);
        (disk, faulty)
    });
    let mut found = None;
    for (disk, faulty) in disks {
        let mut first = FileCheckpoint::on(faulty.clone(), "a/b".into());
        let said = first.replace(None, &text(1, "a")).await;
        if faulty.met() == Some("sync_folder") {
            assert!(matches!(said, Err(SinkError::Unknown(_))), "{said:?}");
            found = Some(disk);
        }
    }
    let disk = found.unwrap();
    let read = store(disk.clone()).read().await;
    assert_eq!(read, Ok(Some(text(1, "a"))));
    for disk in disk.after_power_loss() {
        assert_eq!(store(disk).read().await, read);
    }
}

async fn refusal(path: PathBuf) -> String {
    match FileCheckpoint::new(path).read().await {
        Err(SinkError::Store(message)) => message.to_string(),
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn a_file_that_cannot_be_used_is_refused_and_left_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let path = file(&folder);
    let mut store = FileCheckpoint::new(path.clone());
    store.replace(None, &text(1, "a")).await.unwrap();
    store
        .replace(Some(&text(1, "a")), &text(2, "b"))
        .await
        .unwrap();
    let good = fs::read_to_string(&path).unwrap();
    for (content, told) in [
        (
            good.replace("\"epoch\":2", "\"epoch\":3"),
            "previous to resend the changes",
        ),
        (
            good[..good.len() / 2].into(),
            "or delete it to start again with a snapshot",
        ),
        (String::new(), "was edited or is corrupt"),
        ("garbage\n".into(), "previous to resend the changes"),
        (
            good.replace("checkpoint 1 ", "checkpoint 7 "),
            "has format 7",
        ),
        (
            "127.0.0.1 localhost\n".into(),
            "name another file in checkpoint.store",
        ),
    ] {
        fs::write(&path, &content).unwrap();
        let text = refusal(path.clone()).await;
        assert!(text.contains(told) && text.contains("; "), "{text}");
        let replaced = store.replace(None, "{}").await;
        assert!(matches!(replaced, Err(SinkError::Store(_))), "{replaced:?}");
        assert_eq!(fs::read_to_string(&path).unwrap(), content);
    }
    // What the first message says works.
    let previous = folder.path().join("orders.checkpoint.previous");
    fs::copy(previous, &path).unwrap();
    assert_eq!(store.read().await, Ok(Some(text(1, "a"))));
}

#[tokio::test]
async fn only_this_user_can_read_the_files_and_their_place_is_checked() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = FileCheckpoint::new(file(&folder));
    store.check().unwrap();
    store.replace(None, &text(1, "a")).await.unwrap();
    store
        .replace(Some(&text(1, "a")), &text(2, "b"))
        .await
        .unwrap();
    let files: Vec<_> = fs::read_dir(folder.path())
        .unwrap()
        .map(Result::unwrap)
        .collect();
    assert_eq!(files.len(), 3, "{files:?}");
    for file in files {
        let mode = file.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file:?}");
    }
    let no_folder = FileCheckpoint::new(folder.path().join("no/file")).check();
    assert!(
        no_folder
            .unwrap_err()
            .to_string()
            .contains("create the directory")
    );
    let a_folder = FileCheckpoint::new(folder.path().into()).check();
    assert!(
        a_folder
            .unwrap_err()
            .to_string()
            .contains("use a dedicated file")
    );
}
