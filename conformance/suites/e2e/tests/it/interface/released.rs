//! Compares the program and its alert rules with the `interface.txt` of each release.

mod calls;

use std::fs;
use std::process::Command;

use e2e::release::fixtures;

use super::record::Record;
use super::{alerts, outputs};

/// Returns a file of `host/deploy/monitoring`, as of a release or as it is now.
fn monitoring_file(name: &str, release: Option<&str>) -> String {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
    let path = format!("host/deploy/monitoring/{name}");
    let Some(commit) = release else {
        return fs::read_to_string(format!("{root}/{path}")).unwrap();
    };
    let shown = Command::new("git")
        .args(["-C", root, "show", &format!("{commit}:{path}")])
        .output()
        .unwrap();
    assert!(shown.status.success(), "{shown:?}");
    String::from_utf8(shown.stdout).unwrap()
}

/// With `E2E_RECORD=COMMIT`, this instead writes the record of the release in `E2E_PROGRAM`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn everything_that_a_release_had_is_there_with_one_type() {
    let recorded = std::env::var("E2E_RECORD").ok();
    let mut today = outputs::observe(&monitoring_file("README.md", recorded.as_deref())).await;
    alerts::add_to(
        &mut today,
        &monitoring_file("alerts.yaml", recorded.as_deref()),
    );
    if let Some(commit) = recorded {
        return fs::write(fixtures(&commit).join("interface.txt"), today.text()).unwrap();
    }

    // The parts of a message are strings and commands.
    let varying = today.varying().filter(|item| !item.contains("parts"));
    assert_eq!(
        Vec::from_iter(varying),
        [""; 0],
        "these have more than one type"
    );

    let folders = fixtures("")
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let records =
        folders.filter_map(|folder| fs::read_to_string(folder.join("interface.txt")).ok());
    let breaks = Vec::from_iter(records.flat_map(|text| today.breaks(&Record::parse(&text))));
    assert!(
        breaks.is_empty(),
        "add beside what is released, and never remove it:\n{}",
        breaks.join("\n")
    );

    // 0.1.7 has lost what 0.1.6 had and today's program has again, so the check must refuse it.
    let broken = fs::read_to_string(fixtures("1ba4f80").join("interface.txt")).unwrap();
    let breaks = Record::parse(&broken).breaks(&today);
    for expected in [
        "status --json .views is missing in some states",
        "alert MzSinkLagging job is gone",
        "alert MzSinkLagging beside a healthy deployment is gone",
    ] {
        assert!(breaks.iter().any(|found| found == expected), "{breaks:#?}");
    }
}
