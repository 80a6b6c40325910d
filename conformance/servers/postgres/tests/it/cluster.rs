use postgres_server::{Cluster, Options, database};

async fn count(client: &tokio_postgres::Client) -> i64 {
    let row = client.query_one("SELECT count(*) FROM t", &[]).await;
    row.unwrap().get(0)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn databases_of_one_cluster_do_not_see_each_other() {
    let one = database().await.unwrap();
    let other = database().await.unwrap();
    assert_eq!(one.cluster().address(), other.cluster().address());
    let client = one.connect().await.unwrap();
    client.batch_execute("CREATE TABLE t ()").await.unwrap();
    let client = other.connect().await.unwrap();
    let error = client.query_one("SELECT count(*) FROM t", &[]).await;
    assert_eq!(error.unwrap_err().code().unwrap().code(), "42P01");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_role_needs_its_password_over_tcp() {
    let database = database().await.unwrap();
    let wrong = database.url().replace(postgres_server::PASSWORD, "wrong");
    let error = tokio_postgres::connect(&wrong, tokio_postgres::NoTls).await;
    let error = error.err().expect("a wrong password");
    assert_eq!(error.code().unwrap().code(), "28P01");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn committed_rows_survive_every_way_to_stop_and_others_do_not() {
    let mut cluster = Cluster::start(Options::default()).await.unwrap();
    let address = cluster.address();
    let client = cluster.connect().await.unwrap();
    client.batch_execute("CREATE TABLE t ()").await.unwrap();
    for stop in 0..4 {
        let client = cluster.connect().await.unwrap();
        let insert = "INSERT INTO t DEFAULT VALUES";
        client.batch_execute(insert).await.unwrap();
        client.batch_execute("BEGIN").await.unwrap();
        client.batch_execute(insert).await.unwrap();
        match stop {
            0 => cluster.crash().await.unwrap(),
            1 => cluster.kill().await.unwrap(),
            2 => cluster.stop().await.unwrap(),
            _ => {}
        }
        cluster.restart().await.unwrap();
        assert!(client.batch_execute("COMMIT").await.is_err());
        let client = cluster.connect().await.unwrap();
        assert_eq!(count(&client).await, stop + 1);
    }
    assert_eq!(cluster.address(), address);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_servers_messages_are_in_the_error_when_it_does_not_start() {
    let options = Options {
        settings: vec![("max_connections", "many")],
        ..Options::default()
    };
    let error = Cluster::start(options).await.err().expect("a wrong value");
    let error = error.to_string();
    assert!(error.contains("\"max_connections\": \"many\""), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_standby_has_the_data_and_is_read_only_until_it_is_promoted() {
    let mut cluster = Cluster::start(Options::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let write = "CREATE TABLE t AS SELECT 1";
    client.batch_execute(write).await.unwrap();
    let standby = cluster.standby().await.unwrap();
    let client = standby.connect().await.unwrap();
    assert_eq!(count(&client).await, 1);
    let insert = "INSERT INTO t VALUES (2)";
    let error = client.batch_execute(insert).await.unwrap_err();
    assert_eq!(error.code().unwrap().code(), "25006");
    cluster.kill().await.unwrap();
    client.batch_execute("SELECT pg_promote()").await.unwrap();
    client.batch_execute(insert).await.unwrap();
    assert_eq!(count(&client).await, 2);
}
