//! Two processes with the same sinks: one writes, and the other waits.

use super::*;

const TAKEN: &str = "another process has taken over";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_standby_takes_over_when_it_is_told_and_when_the_other_process_is_gone() {
    let directory = Directory::new(2).await.unwrap();
    let process = "take_over_after = '2s'";
    directory.write("serve.toml", process).unwrap();
    let all = 0..directory.sinks.len();
    let mut first = directory.serve(&[]).unwrap();
    for sink in all.clone() {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut first).await.unwrap();
    }
    let mut second = directory.serve(&[]).unwrap();
    for sink in all.clone() {
        let name = format!("sink={}", directory.sinks[sink].0);
        first
            .until(&format!("the takeover of {name}"), async |first| {
                assert!(second.runs().unwrap(), "{}", second.output());
                first
                    .output()
                    .lines()
                    .any(|line| line.contains(TAKEN) && line.contains(&name))
            })
            .await;
        directory.insert(sink, 2).await.unwrap();
        directory.caught_up(sink, &mut second).await.unwrap();
    }
    first.until_logged("standing by").await;

    // Somebody touches the file of a sink. The process that writes it has no reason to change.
    directory.describe(0, "").unwrap();
    second.until_logged(TAKEN).await;
    directory.insert(0, 3).await.unwrap();
    directory.caught_up(0, &mut first).await.unwrap();

    second.kill_9().unwrap();
    for sink in all {
        directory.insert(sink, 4).await.unwrap();
        directory.caught_up(sink, &mut first).await.unwrap();
    }
}
