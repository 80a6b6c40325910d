use std::process::Command;

use postgres_server::{Cluster, Options, SUPERUSER};

/// Whether PostgreSQL's own client accepts the server under this name.
fn is_trusted(cluster: &Cluster, host: &str) -> bool {
    let url = cluster
        .url(SUPERUSER, "postgres")
        .replace("127.0.0.1", host);
    let authority = cluster.authority_file();
    let output = Command::new("psql")
        .env("PGSSLMODE", "verify-full")
        .env("PGSSLROOTCERT", authority)
        .args([&url, "-c", "SELECT"])
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    let is_other = told.contains("does not match host name");
    assert_eq!(output.status.success(), !is_other, "{told}");
    !is_other
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_certificate_is_for_its_names_and_can_be_replaced() {
    let options = Options {
        tls_names: vec!["localhost".to_owned()],
        ..Options::default()
    };
    let cluster = Cluster::start(options).await.unwrap();
    assert!(is_trusted(&cluster, "localhost"));
    assert!(!is_trusted(&cluster, "127.0.0.1"));
    let address = ["127.0.0.1".to_owned()];
    cluster.replace_certificate(&address).await.unwrap();
    assert!(!is_trusted(&cluster, "localhost"));
    assert!(is_trusted(&cluster, "127.0.0.1"));
}
