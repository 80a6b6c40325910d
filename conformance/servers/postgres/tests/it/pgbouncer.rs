use postgres_server::{PgBouncer, PoolMode, connect, database};

/// Whether a second client gets the server connection of the first one, between two transactions.
async fn shares_sessions(mode: PoolMode) -> bool {
    let database = database().await.unwrap();
    let pool = PgBouncer::start(database.cluster(), mode).await.unwrap();
    let url = pool.url(database.name(), database.name());
    let one = connect(&url).await.unwrap();
    let other = connect(&url).await.unwrap();
    one.batch_execute("SET search_path = of_the_first_client")
        .await
        .unwrap();
    let rows = other.simple_query("SHOW search_path").await.unwrap();
    rows.iter().any(|message| {
        matches!(message, tokio_postgres::SimpleQueryMessage::Row(row)
            if row.get(0) == Some("of_the_first_client"))
    })
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn clients_share_a_session_only_in_transaction_mode() {
    assert!(shares_sessions(PoolMode::Transaction).await);
    assert!(!shares_sessions(PoolMode::Session).await);
}
