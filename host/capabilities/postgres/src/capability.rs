//! Connects the PostgreSQL client to the sandbox.

use mz_sink_config::Config;
use mz_sink_message::{Finding, Message, setting};
use mz_sink_sandbox::{Capability, SetupError, StoreData};
use wasmtime::component::Linker;

use crate::bindings::wire;
use crate::client::PostgresClient;
use crate::host::{PostgresHost, Transactions};

impl Capability for PostgresClient {
    const NAME: &str = "postgres";
    const DESCRIPTION: &str = "use the PostgreSQL connections that you configure";

    fn not_granted() -> Message {
        Message::new("the component requires PostgreSQL, but no connection is configured")
            .advise_with("add [{}] with its url", [setting("postgres.NAME")])
    }

    fn not_imported() -> Message {
        Message::new("a PostgreSQL connection is configured, but the component does not use it")
            .advise("remove [postgres]")
    }

    const HAS_SECTION: bool = false;

    type State = Transactions;

    fn deny_all() -> Self {
        Self::deny_all()
    }

    fn add_to_linker<T: StoreData>(linker: &mut Linker<T>) -> wasmtime::Result<()> {
        wire::add_to_linker::<T, PostgresHost<'static>>(linker, |data| {
            let (client, transactions, host) = data.capability::<Self>();
            PostgresHost {
                client,
                transactions,
                host,
            }
        })
    }

    fn new_state(&self) -> Transactions {
        Transactions::default()
    }

    fn end_call(&self, transactions: &mut Transactions) {
        *transactions = Transactions::default();
        self.pools.values().for_each(|pool| pool.end_call());
    }

    fn configure(config: &Config) -> Result<Self, SetupError> {
        Ok(crate::config::client(config, config.postgres_for_sink())?)
    }

    fn granted(config: &Config) -> Vec<String> {
        let connections = config.postgres_for_sink();
        connections.map(|(name, _)| name.clone()).collect()
    }

    async fn preflight(config: &Config) -> Vec<Finding> {
        crate::check::servers(config).await
    }
}
