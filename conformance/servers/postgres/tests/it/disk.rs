use postgres_server::{Cluster, Options};

#[tokio::test]
#[ignore = "needs root and PostgreSQL"]
async fn privileged_a_small_disk_gets_full_and_the_server_goes_on() {
    let options = Options {
        small_disk: Some(1 << 20),
        ..Options::default()
    };
    let cluster = Cluster::start(options).await.unwrap();
    let database = cluster.database().await.unwrap();
    let client = database.connect().await.unwrap();
    let create = "CREATE TABLE t (v int) TABLESPACE small";
    client.batch_execute(create).await.unwrap();
    let insert = "INSERT INTO t SELECT generate_series(1, 100000)";
    let error = client.batch_execute(insert).await.unwrap_err();
    assert_eq!(error.code().unwrap().code(), "53100", "{error}");
    client.batch_execute("TRUNCATE t").await.unwrap();
    let insert = "INSERT INTO t VALUES (1)";
    client.batch_execute(insert).await.unwrap();
}
