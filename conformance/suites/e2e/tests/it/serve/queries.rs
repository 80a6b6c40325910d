//! A tenant's queries need the operator's permission, and read only the tenant's objects.

use std::fs;

use e2e::{Directory, edited};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_query_runs_only_while_the_operator_allows_it_and_all_that_it_reads() {
    let directory = Directory::new(2).await.unwrap();
    let world = &directory.kv.world;
    let private = [
        "CREATE SCHEMA private",
        "CREATE TABLE private.t (k int, v text)",
    ];
    world.sql(&private).await.unwrap();
    let own = &directory.sinks[0].1.name;
    for (sink, from) in [(0, own.as_str()), (1, "private.t"), (2, own)] {
        let (name, table, _) = &directory.sinks[sink];
        let file = format!("sinks/{name}.toml");
        let table = &table.name;
        let text = edited(
            &fs::read_to_string(directory.path(&file)).unwrap(),
            &format!("object = 'materialize.public.{table}'"),
            &format!("query = 'SELECT * FROM {from}', name = '{table}'"),
        );
        directory.write(&file, &text).unwrap();
    }
    directory
        .add_tenant("acme", "allow_queries = true")
        .unwrap();
    let mut host = directory.serve(&[]).unwrap();
    host.until_logged("source.query: is not allowed for this tenant")
        .await;
    host.until_logged("reads materialize.private.t, which is not among")
        .await;
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    for refused in [1, 2] {
        assert!(directory.sinks[refused].2.stored().unwrap().is_none());
    }

    let file = "tenants/acme.toml";
    let granted = fs::read_to_string(directory.path(file)).unwrap();
    let fewer = edited(&granted, "materialize.public.*", "materialize.none.*");
    directory.write(file, &fewer).unwrap();
    host.until_logged(&format!("reads materialize.public.{own}, which"))
        .await;
    world.unsubscribed(&directory.sinks[0].1).await.unwrap();
}
