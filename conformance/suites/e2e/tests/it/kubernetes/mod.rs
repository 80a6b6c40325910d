//! The chart and `serve --kubernetes` on a real control plane. `soak kubernetes` covers failures and
//! scaling.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod admission;
mod chart;
mod gitops;
mod pods;
mod recovery;
mod resources;

use e2e::kubernetes::{Cluster, namespace};
use e2e::{Host, PATIENCE, folder};

/// One test, because a control plane takes most of its time to start.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real control plane: cargo xtask test --only kubernetes"]
async fn the_chart_runs_sinks_and_reports_bad_resources() {
    let cluster = Cluster::start(15).await.unwrap();
    let fixture = resources::Fixture::new(&cluster).await;
    let without_pods = async {
        chart::check(&cluster).await;
        admission::check(&cluster).await;
    };
    let ((), pod) = tokio::join!(without_pods, fixture.check());
    let pod = fixture
        .a_stale_status_is_detectable_and_corrected(pod)
        .await;
    fixture.the_last_pod_reports_its_end(pod).await;
    recovery::check(&cluster).await;
    released_resources_are_accepted(&cluster).await;
}

/// A dry run, because the example names servers that do not exist.
async fn released_resources_are_accepted(cluster: &Cluster) {
    cluster.plane.apply(&[namespace("acme")]).await.unwrap();
    let file = e2e::release::fixtures("fee698d").join("kubernetes/resources.yaml");
    let file = file.to_str().unwrap();
    let apply = ["apply", "--dry-run=server", "--validate=strict", "-f", file];
    let output = cluster.plane.kubectl(&apply).await.unwrap();
    assert_eq!(output.matches("(server dry run)").count(), 2, "{output}");
}

#[tokio::test]
#[ignore = "long-running"]
async fn bad_arguments_and_an_absent_api_server_are_reported() {
    let folder = folder().unwrap();
    let kubeconfig = folder.path().join("kubeconfig");
    // Bound but never accepting, so that no other server can have the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let config = format!(
        "current-context: a\ncontexts: [{{name: a, context: {{cluster: a}}}}]\n\
         clusters: [{{name: a, cluster: {{server: 'http://{}'}}}}]\n",
        socket.local_addr().unwrap()
    );
    std::fs::write(&kubeconfig, config).unwrap();
    let variables = [
        ("KUBECONFIG", kubeconfig.to_str().unwrap()),
        ("HTTPS_PROXY", ""),
        ("https_proxy", ""),
    ];
    for (arguments, code, expected) in [
        ("", 2, "--pod-name"),
        ("--pod-name a --shard 0/2", 2, "cannot be used with"),
        ("--pod-name A/b", 2, "must be a valid pod name"),
        ("--pod-name a --lease-duration 1s", 2, "from 4s to 10min"),
        ("--pod-name a --drain-timeout 2h", 2, "at most 1h"),
        ("--pod-name a --deployment a/b", 2, "valid Deployment name"),
        (
            "--pod-name a --lease-duration 4s",
            1,
            "check that the API server is reachable",
        ),
    ] {
        let words = ["serve", "--kubernetes"]
            .into_iter()
            .chain(arguments.split_whitespace());
        let words: Vec<_> = words.map(AsRef::as_ref).collect();
        let host = Host::start_in(&words, folder.path(), &variables).unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(code), "{}", ended.output);
        assert!(ended.output.contains(expected), "{}", ended.output);
    }
}
