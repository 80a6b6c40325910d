//! Nothing done with staging's configuration changes production's state.

use std::sync::{Arc, Mutex};

use e2e::{API_KEY_VARIABLE, PATIENCE};
use tokio::net::{TcpListener, TcpStream};

use super::{ORDERS, Site};

const STAGING: &str = "aws-us-east-1-11111111-1111-1111-1111-111111111111-0";

/// Two environments on one machine. One URL leads to the turbopuffer account of whichever runs.
struct Deployments {
    production: Site,
    staging: Site,
    account: Arc<Mutex<String>>,
    flags: String,
    /// Whether staging has another state directory.
    is_second_machine: bool,
}

impl Deployments {
    async fn new(settings: &str, is_second_machine: bool) -> Self {
        let production = Site::new().await;
        let staging = Site::new().await;
        staging.control.set_environment_id(STAGING);
        staging.world.turbopuffer.set_api_keys(&["staging-key"]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let account = Arc::<Mutex<String>>::default();
        let current = account.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let address = current.lock().unwrap().replace("http://", "");
                let mut server = TcpStream::connect(address).await.unwrap();
                tokio::spawn(async move {
                    drop(tokio::io::copy_bidirectional(&mut client, &mut server).await);
                });
            }
        });
        Self {
            flags: format!("turbopuffer --from orders --key k --to {url}{settings}"),
            production,
            staging,
            account,
            is_second_machine,
        }
    }

    async fn on(&self, site: &Site, command: &str, variables: &[(&str, &str)]) -> String {
        *self.account.lock().unwrap() = site.world.turbopuffer.url().to_string();
        let line = format!("{command} {}", self.flags);
        let host = self.production.start_with(&line, variables);
        let ended = host.end(PATIENCE).await.unwrap();
        // Each run of these tests leaves a duplicated key.
        let code = if command == "run --once" { 4 } else { 0 };
        assert_eq!(ended.code, Some(code), "{line}: {}", ended.output);
        ended.output
    }

    async fn in_production(&self, command: &str) -> String {
        self.on(&self.production, command, &[]).await
    }

    async fn in_staging(&self, command: &str) -> String {
        let state = self.staging.world.file("user-state");
        let variables = [
            ("MATERIALIZE_URL", self.staging.world.url()),
            (API_KEY_VARIABLE, "staging-key"),
            ("XDG_STATE_HOME", state.to_str().unwrap()),
        ];
        let count = 2 + usize::from(self.is_second_machine);
        self.on(&self.staging, command, &variables[..count]).await
    }

    async fn use_and_retire_staging(&self) {
        let letters = |output: String| output.matches("several rows have this key").count();
        self.production.duplicate_key().await;
        self.in_production("run --once").await;
        assert_eq!(letters(self.in_staging("dlq list").await), 0);
        self.in_staging("retire --yes").await;

        let duplicates = "INSERT INTO data.blue VALUES (2, 'twice'), (3, 'twice')";
        self.staging.sql(&[duplicates]).await;
        self.in_staging("run --once").await;
        assert_eq!(letters(self.in_staging("dlq list").await), 2);
        assert_eq!(letters(self.in_production("dlq list").await), 1);
        self.in_staging("dlq discard --all --yes").await;
        self.in_staging("retire --yes").await;

        assert_eq!(letters(self.in_production("dlq list").await), 1);
        self.production.world.lose_history(ORDERS).await.unwrap();
        let output = self.in_production("run --once").await;
        assert!(output.contains("resynced"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn staging_keeps_its_own_default_files() {
    let deployments = Deployments::new("", false).await;
    deployments.use_and_retire_staging().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn staging_keeps_its_own_part_of_named_files() {
    let settings = " --set dead_letter.path=letters --set ledger.store=file:ledger";
    let deployments = Deployments::new(settings, true).await;
    deployments.use_and_retire_staging().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn staging_keeps_its_own_part_of_shared_tables() {
    let database = postgres_server::database().await.unwrap();
    let settings = format!(
        " --set dead_letter.store=postgres:state --set ledger.store=postgres:state \
         --set postgres.state.url={}",
        database.url()
    );
    let deployments = Deployments::new(&settings, true).await;
    deployments.use_and_retire_staging().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn another_environment_cannot_discard_dead_letters_until_it_is_accepted() {
    let site = Site::new().await;
    site.init(&site.turbopuffer(), "[dead_letter]\npath = 'letters'")
        .await;
    site.duplicate_key().await;
    site.command("run --once", 4).await;
    let ledger = site.state_file("ledger").await;

    site.control.set_environment_id(STAGING);
    for command in ["dlq discard --all --yes", "dlq replay --all --yes"] {
        site.refuses(command, "environment-changed").await;
    }
    site.command("resnapshot --accept-environment --yes", 0)
        .await;
    assert_eq!(site.dead_letters().await, 1);
    site.command("retire --yes", 0).await;
    let letters = std::fs::read_to_string(site.directory.join("letters")).unwrap();
    assert!(letters.lines().count() == 1 && ledger.exists());
}
