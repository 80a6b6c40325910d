//! The host functions of `materialize:sink/postgres`.

use std::collections::HashMap;

use mz_sink_message::Message;
use wasmtime::component::{HasData, Resource};

use crate::bindings::wire;
use crate::client::PostgresClient;
use crate::error::PostgresError;
use crate::faults::{Step, body, through};
use crate::transaction::Transaction;
use mz_sink_sandbox::budget::Held;
use mz_sink_sandbox::{HostState, Limit, Reporter};

/// The open transactions by handle, and for each COPY the handle of its transaction. What is left
/// at the end of a call is rolled back.
#[derive(Default)]
pub struct Transactions {
    open: HashMap<u32, Transaction>,
    copies: HashMap<u32, u32>,
    /// What each open transaction has sent. Recorded only for an interposer.
    uncommitted: HashMap<u32, Vec<u8>>,
}

impl Transactions {
    fn of(&mut self, handle: u32) -> Result<&mut Transaction, PostgresError> {
        self.open.get_mut(&handle).ok_or_else(over)
    }

    fn take(&mut self, handle: u32) -> Result<Transaction, PostgresError> {
        self.open.remove(&handle).ok_or_else(over)
    }

    fn record_sent(&mut self, handle: u32, body: &[u8]) {
        if !body.is_empty() {
            self.uncommitted.entry(handle).or_default().extend(body);
        }
    }

    /// Forgets a transaction whose connection was lost.
    fn checked<T>(
        &mut self,
        handle: u32,
        result: Result<T, PostgresError>,
    ) -> Result<T, PostgresError> {
        if matches!(result, Err(PostgresError::Lost(_))) {
            self.open.remove(&handle);
        }
        result
    }

    fn of_copy(&mut self, handle: u32) -> Result<&mut Transaction, PostgresError> {
        let transaction = self.copies.get(&handle).copied();
        let over =
            || PostgresError::Invalid(Message::new("the COPY has ended").advise("start a new one"));
        self.of(transaction.ok_or_else(over)?)
    }
}

fn over() -> PostgresError {
    let text = "the transaction has ended: a transaction cannot outlive the call that began it";
    PostgresError::Invalid(text.into())
}

/// The parts of an instance that the host functions borrow.
pub(crate) struct PostgresHost<'a> {
    pub(crate) client: &'a PostgresClient,
    pub(crate) transactions: &'a mut Transactions,
    pub(crate) host: &'a mut HostState,
}

impl HasData for PostgresHost<'static> {
    type Data<'a> = PostgresHost<'a>;
}

impl PostgresHost<'_> {
    async fn begin(&mut self, connection: &str) -> Result<u32, PostgresError> {
        let open = self.transactions.open.len() + 1;
        let allowed = self.client.transactions();
        // Without configured connections, let `begin` report that instead of an exceeded limit.
        if allowed > 0 {
            self.host
                .check(Limit::PostgresTransactions, open as u64, allowed as u64)?;
        }
        let interposer = self.host.interposer();
        let begun = self.client.begin(connection);
        let transaction = through(
            &interposer,
            Step::named("begin"),
            PostgresError::Lost,
            begun,
        )
        .await?;
        let handle = self.host.new_handle()?;
        self.transactions.open.insert(handle, transaction);
        Ok(handle)
    }

    async fn copy_in(&mut self, transaction: u32, sql: &str) -> Result<u32, PostgresError> {
        let interposer = self.host.interposer();
        self.host.budget().usage().traffic.record_mutation();
        let begun = self.transactions.of(transaction)?.copy_in(sql);
        let step = Step {
            sql,
            ..Step::named("copy")
        };
        let begun = through(&interposer, step, PostgresError::Lost, begun).await;
        self.transactions.checked(transaction, begun)?;
        let handle = self.host.new_handle()?;
        self.transactions.copies.insert(handle, transaction);
        Ok(handle)
    }

    async fn copy(&mut self, copy: u32, data: Vec<u8>) -> Result<(), PostgresError> {
        let interposer = self.host.interposer();
        let permit = self.host.budget().take(data.capacity());
        let transaction = self.transactions.of_copy(copy)?;
        match permit {
            Ok(permit) => {
                let body = interposer
                    .as_ref()
                    .map(|_| data.clone())
                    .unwrap_or_default();
                let step = Step {
                    body: &body,
                    ..Step::named("copied rows")
                };
                let sent = transaction.copy(Held::new(permit, data));
                through(&interposer, step, PostgresError::Lost, sent).await?;
                if let Some(&transaction) = self.transactions.copies.get(&copy) {
                    self.transactions.record_sent(transaction, &body);
                }
                Ok(())
            }
            Err(exceeded) => Err(transaction.give_up(exceeded)),
        }
    }

    /// Converts a result for the guest, and keeps the server's message for the sink's last failure.
    fn reply<T>(&self, result: Result<T, PostgresError>) -> HostResult<T> {
        let responses = self.host.reporter().responses();
        match &result {
            Err(PostgresError::Refused(_, Some(response))) => {
                responses.failed(None, response.as_ref().clone());
            }
            // Keep the earlier message: these errors follow a refusal that aborted the transaction.
            Err(PostgresError::Invalid(_)) => {}
            _ => responses.set_handled(),
        }
        Ok(result.map_err(|error| guest_error(error, &self.host.reporter())))
    }

    /// Takes outcomes out of the host's memory to give them to the guest.
    fn outcomes(&mut self, outcomes: Vec<Held<wire::Outcome>>) -> Vec<wire::Outcome> {
        let mut all = self.host.budget().nothing();
        let outcomes = outcomes.into_iter().map(|outcome| {
            let (outcome, permit) = outcome.into_parts();
            all.join(permit);
            outcome
        });
        let outcomes = outcomes.collect();
        self.host.hand_over(Held::new(all, outcomes))
    }
}

type HostResult<T> = wasmtime::Result<Result<T, wire::PostgresError>>;

impl wire::Host for PostgresHost<'_> {
    async fn begin(&mut self, connection: String) -> HostResult<Resource<wire::Transaction>> {
        let begun = Self::begin(self, &connection).await;
        self.reply(begun.map(Resource::new_own))
    }

    async fn run(
        &mut self,
        connection: String,
        statement: wire::Statement,
    ) -> HostResult<wire::Outcome> {
        self.host.flush_rejections()?;
        let client = self.client;
        let budget = self.host.budget();
        let interposer = self.host.interposer();
        let sql = interposer.as_ref().map(|_| statement.sql.clone());
        let sql = sql.unwrap_or_default();
        let body = body(&interposer, std::slice::from_ref(&statement));
        let step = Step {
            name: "run",
            sql: &sql,
            body: &body,
            commits: true,
        };
        let ran = client.run(&connection, statement, budget);
        let in_doubt = PostgresError::OutcomeUnknown;
        let outcome = through(&interposer, step, in_doubt, ran).await;
        let outcome = outcome.map(|outcome| self.host.hand_over(outcome));
        self.reply(outcome)
    }
}

impl wire::HostTransaction for PostgresHost<'_> {
    async fn run(
        &mut self,
        transaction: Resource<wire::Transaction>,
        statements: Vec<wire::Statement>,
    ) -> HostResult<Vec<wire::Outcome>> {
        if self.host.has_unflushed_rejections() && statements.iter().any(may_end_transaction) {
            self.host.flush_rejections()?;
        }
        let interposer = self.host.interposer();
        let mut body = body(&interposer, &statements);
        let commits = interposer.is_some() && statements.iter().any(is_commit);
        if commits {
            let earlier = self.transactions.uncommitted.remove(&transaction.rep());
            body.extend(earlier.unwrap_or_default());
        }
        let outcomes = match self.transactions.of(transaction.rep()) {
            Ok(transaction) => {
                let sql = statements.first().map_or("", |first| &first.sql);
                let ran = transaction.run(&statements, self.host.budget());
                let step = Step {
                    name: "run",
                    sql,
                    body: &body,
                    commits,
                };
                through(&interposer, step, PostgresError::Lost, ran).await
            }
            Err(over) => Err(over),
        };
        if outcomes.is_ok() && !commits {
            self.transactions.record_sent(transaction.rep(), &body);
        }
        let outcomes = self.transactions.checked(transaction.rep(), outcomes);
        let outcomes = outcomes.map(|outcomes| self.outcomes(outcomes));
        self.reply(outcomes)
    }

    async fn copy_in(
        &mut self,
        transaction: Resource<wire::Transaction>,
        sql: String,
    ) -> HostResult<Resource<wire::CopyStream>> {
        let copy = Self::copy_in(self, transaction.rep(), &sql).await;
        self.reply(copy.map(Resource::new_own))
    }

    async fn commit(&mut self, transaction: Resource<wire::Transaction>) -> HostResult<()> {
        self.host.flush_rejections()?;
        let interposer = self.host.interposer();
        let body = self.transactions.uncommitted.remove(&transaction.rep());
        let body = body.unwrap_or_default();
        let committed = match self.transactions.take(transaction.rep()) {
            Ok(transaction) => {
                let in_doubt = PostgresError::OutcomeUnknown;
                let step = Step {
                    body: &body,
                    commits: true,
                    ..Step::named("commit")
                };
                through(&interposer, step, in_doubt, transaction.commit()).await
            }
            Err(over) => Err(over),
        };
        self.reply(committed)
    }

    async fn rollback(&mut self, transaction: Resource<wire::Transaction>) -> HostResult<()> {
        let interposer = self.host.interposer();
        let rolled_back = match self.transactions.take(transaction.rep()) {
            Ok(transaction) => {
                let ended = transaction.rollback();
                through(
                    &interposer,
                    Step::named("rollback"),
                    PostgresError::Lost,
                    ended,
                )
                .await
            }
            Err(over) => Err(over),
        };
        Ok(rolled_back.map_err(|error| guest_error(error, &self.host.reporter())))
    }

    fn drop(&mut self, transaction: Resource<wire::Transaction>) -> wasmtime::Result<()> {
        self.transactions.open.remove(&transaction.rep());
        self.transactions.uncommitted.remove(&transaction.rep());
        self.host.drop_handle();
        Ok(())
    }
}

impl wire::HostCopyStream for PostgresHost<'_> {
    async fn write(&mut self, copy: Resource<wire::CopyStream>, data: Vec<u8>) -> HostResult<()> {
        let sent = self.copy(copy.rep(), data).await;
        self.reply(sent)
    }

    async fn write_text(
        &mut self,
        copy: Resource<wire::CopyStream>,
        data: String,
    ) -> HostResult<()> {
        wire::HostCopyStream::write(self, copy, data.into_bytes()).await
    }

    async fn finish(&mut self, copy: Resource<wire::CopyStream>) -> HostResult<u64> {
        let interposer = self.host.interposer();
        let rows = match self.transactions.of_copy(copy.rep()) {
            Ok(transaction) => {
                let ended = transaction.finish_copy();
                through(
                    &interposer,
                    Step::named("end of copy"),
                    PostgresError::Lost,
                    ended,
                )
                .await
            }
            Err(over) => Err(over),
        };
        self.transactions.copies.remove(&copy.rep());
        self.reply(rows)
    }

    fn drop(&mut self, copy: Resource<wire::CopyStream>) -> wasmtime::Result<()> {
        if let Ok(transaction) = self.transactions.of_copy(copy.rep()) {
            transaction.drop_copy();
        }
        self.transactions.copies.remove(&copy.rep());
        self.host.drop_handle();
        Ok(())
    }
}

fn is_commit(statement: &wire::Statement) -> bool {
    let mut words = statement.sql.trim_start().split([' ', ';', '\n']);
    let first = words.next().unwrap_or_default();
    first.eq_ignore_ascii_case("COMMIT") || first.eq_ignore_ascii_case("END")
}

/// Whether a statement within a transaction could be a `COMMIT`, or end the transaction in another way.
fn may_end_transaction(statement: &wire::Statement) -> bool {
    const WITHIN: [&str; 11] = [
        "SELECT",
        "INSERT",
        "UPDATE",
        "DELETE",
        "MERGE",
        "WITH",
        "SET",
        "DO",
        "SAVEPOINT",
        "RELEASE",
        "ROLLBACK TO",
    ];
    let sql = statement.sql.trim_start();
    !WITHIN.iter().any(|start| {
        let head = sql.get(..start.len());
        head.is_some_and(|head| head.eq_ignore_ascii_case(start))
    })
}

fn guest_error(error: PostgresError, reporter: &Reporter) -> wire::PostgresError {
    use wire::PostgresError as Guest;
    match error {
        PostgresError::Denied(message) => Guest::Denied(reporter.pass_on(message)),
        PostgresError::NotAdmitted(code, message) => Guest::Refused(wire::Refusal {
            code,
            message: reporter.pass_on(message),
            table: None,
            column: None,
            constraint: None,
        }),
        PostgresError::Refused(refusal, _) => Guest::Refused(*refusal),
        PostgresError::Lost(message) => Guest::Lost(reporter.pass_on(message)),
        PostgresError::OutcomeUnknown(message) => Guest::OutcomeUnknown(reporter.pass_on(message)),
        PostgresError::Limit(exceeded) => Guest::Limit(reporter.pass_on(exceeded.message())),
        PostgresError::Invalid(message) => Guest::Invalid(reporter.pass_on(message)),
    }
}
