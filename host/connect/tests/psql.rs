//! A URL connects here if it does in `psql`, and is refused if `psql` refuses it.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use mz_sink_connect::{ConnectOptions, Names, connect};
use postgres_server::{Cluster, Options, PASSWORD, PgBouncer, PoolMode};

const CERTIFICATES: &str = include_str!("certificates.sh");

/// What a server stores for the password `fine`.
const SECRET: &str = "SCRAM-SHA-256$600000:MDEyMzQ1Njc4OWFiY2RlZg==$Ky56okSGOX/wni94iHuBUFZBZ8QkSdyiHFc+nLmV6Ng=:WnAJMon4qsvw0OGWZwbIHr6vHMRGD5Iei+F7q8NqXOM=";

struct Fixture {
    cluster: Cluster,
    folder: tempfile::TempDir,
}

impl Fixture {
    async fn start(access: &[&'static str]) -> Self {
        Self::start_with(access, CERTIFICATES).await
    }

    /// `script` creates the certificates.
    async fn start_with(access: &[&'static str], script: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let made = Command::new("sh")
            .args(["-c", script])
            .current_dir(&folder)
            .output()
            .unwrap();
        assert!(made.status.success(), "{made:?}");
        let options = Options {
            tls_names: vec!["localhost".into()],
            access: access.to_vec(),
            ..Options::default()
        };
        Self {
            cluster: Cluster::start(options).await.unwrap(),
            folder,
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Restarts the server with this certificate.
    async fn serve(&mut self, name: &str) {
        self.cluster.stop().await.unwrap();
        for extension in ["crt", "key"] {
            let content = std::fs::read(self.file(&format!("{name}.{extension}"))).unwrap();
            let file = self
                .cluster
                .authority_file()
                .with_file_name(format!("server.{extension}"));
            std::fs::write(file, content).unwrap();
        }
        self.cluster.restart().await.unwrap();
    }

    fn url(&self, template: &str) -> String {
        format!("postgresql://{template}")
            .replace("$SERVER", "$LOGIN@localhost:$PORT/postgres")
            .replace("$LOGIN", &format!("postgres:{PASSWORD}"))
            .replace("$PORT", &self.cluster.address().port().to_string())
            .replace("$SOCKET", self.cluster.socket_folder().to_str().unwrap())
            .replace("$DIR", self.folder.path().to_str().unwrap())
    }

    fn options(&self, template: &str) -> Result<ConnectOptions, String> {
        ConnectOptions::parse(Names::materialize(), &self.url(template), None)
            .map_err(|error| error.to_string())
    }

    fn check_psql(&self, template: &str, connects: bool) {
        let mut psql = Command::new(self.cluster.program("psql"));
        psql.env_clear().env("HOME", self.folder.path());
        let psql = psql
            .args(["-Xwc", "SELECT 1", &self.url(template)])
            .output()
            .unwrap();
        assert_eq!(psql.status.success(), connects, "{template}: {psql:?}");
    }

    async fn check(&self, template: &str, connects: bool) {
        self.check_psql(template, connects);
        // Connections of sinks limit the length of messages.
        for is_limited in [false, true] {
            let result = async {
                let mut options = self.options(template)?;
                if is_limited {
                    options.limit_messages(1 << 20);
                }
                connect(&options)
                    .await
                    .map(drop)
                    .map_err(|error| error.to_string())
            };
            let result = result.await;
            assert_eq!(result.is_ok(), connects, "{template}: {result:?}");
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn server_certificates_are_judged_as_psql_judges_them() {
    // Without SCRAM, whose channel binding in psql fails for some key types.
    let mut fixture = Fixture::start(&["host all all 127.0.0.1/32 password"]).await;
    for (server, root, is_trusted, is_named) in [
        ("self", "self", true, true),
        ("self", "root", false, false),
        ("v1", "root", true, true),
        ("san", "root", true, true),
        ("chained", "root", true, true),
        ("other-san", "root", true, false),
        ("other-name", "root", true, false),
        ("forged", "root", false, false),
        ("client-only", "root", false, false),
        ("critical", "root", false, false),
        ("too-deep", "root", false, false),
        ("by-leaf", "root", false, false),
        ("p521", "root", false, false),
        ("pss", "root", false, false),
        ("expired", "root", false, false),
    ] {
        fixture.serve(server).await;
        let url = format!("$SERVER?application_name={server}");
        fixture.check(&format!("{url}&sslmode=require"), true).await;
        let url = format!("{url}&sslrootcert=$DIR/{root}.crt");
        fixture
            .check(&format!("{url}&sslmode=verify-ca"), is_trusted)
            .await;
        let url = format!("{url}&sslmode=verify-full");
        fixture.check(&url, is_named).await;
        fixture
            .check(&format!("{url}&ssl_max_protocol_version=TLSv1.2"), is_named)
            .await;
    }
    fixture.serve("pss").await;
    let url = "$SERVER?sslmode=verify-full&sslrootcert=$DIR/pss.crt";
    fixture.check(url, true).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_issuer_needs_the_right_to_sign() {
    // Other logins would derive a SCRAM key for each connection.
    let access = ["host all all 127.0.0.1/32 trust"];
    let script = [CERTIFICATES, include_str!("issuers.sh")].concat();
    let mut fixture = Fixture::start_with(&access, &script).await;
    // A file of roots also has the issuers of its certificate.
    for (issuer, root, refusal) in [
        ("usage-only", "usage-only", None),
        ("policies", "policies", None),
        ("short", "short", None),
        ("intermediate", "intermediate", None),
        ("server", "server", Some(("server", "CA:TRUE"))),
        ("neighbour", "neighbour", Some(("neighbour", "CA:TRUE"))),
        ("neighbour", "root", Some(("neighbour", "CA:TRUE"))),
        (
            "no-extensions",
            "no-extensions",
            Some(("no-extensions", "CA:TRUE")),
        ),
        (
            "no-cert-sign",
            "no-cert-sign",
            Some(("no-cert-sign", "keyCertSign")),
        ),
        ("unusable", "root", Some(("unusable", "keyCertSign"))),
        (
            "for-clients",
            "for-clients",
            Some(("for-clients", "serverAuth")),
        ),
        ("below-short", "short", Some(("short", "pathlen of 0"))),
        (
            "below-short",
            "below-short",
            Some(("short", "pathlen of 0")),
        ),
        ("old-middle", "root", Some(("old-middle", "expired at"))),
    ] {
        for kind in ["v3", "plain"] {
            fixture.serve(&format!("{issuer}+{kind}")).await;
            let url = format!(
                "$SERVER?application_name={issuer}+{kind}&sslmode=verify-full&sslrootcert=$DIR/{root}.crt"
            );
            fixture.check(&url, refusal.is_none()).await;
            if let Some((name, rule)) = refusal {
                let error = connect(&fixture.options(&url).unwrap())
                    .await
                    .err()
                    .unwrap();
                assert_eq!(error.code.as_deref(), Some("08P01"), "{error}");
                let is_named = error.message.contains(&format!("\"CN={name}\""));
                assert!(is_named && error.message.contains(rule), "{url}: {error}");
            }
        }
    }
    for (issuer, connects) in [
        ("here", true),
        ("below-here", true),
        ("elsewhere", false),
        ("below-elsewhere", false),
    ] {
        fixture.serve(&format!("{issuer}+v3")).await;
        let url = format!("$SERVER?sslmode=verify-full&sslrootcert=$DIR/{issuer}.crt");
        fixture.check(&url, connects).await;
    }
    fixture.serve("server").await;
    let pinned = "$SERVER?sslmode=verify-full&sslrootcert=$DIR/server.crt";
    fixture.check(pinned, true).await;

    // These have always worked here, and the file's owner trusts them.
    for (server, root, warns) in [
        ("neighbour+v3", "pinned", false),
        ("intermediate+v3", "intermediate-alone", false),
        ("old-root+v3", "old-root", true),
        ("old-root+plain", "old-root", true),
        ("old-middle+v3", "old-middle", true),
    ] {
        fixture.serve(server).await;
        let url = format!("$SERVER?sslmode=verify-full&sslrootcert=$DIR/{root}.crt");
        fixture.check_psql(&url, false);
        let connected = connect(&fixture.options(&url).unwrap()).await;
        assert_eq!(connected.err(), None, "{server}");
        let warnings = mz_sink_connect::warnings();
        let warning = warnings
            .iter()
            .find(|warning| warning.contains(&format!("/{root}.crt")));
        assert_eq!(warning.is_some(), warns, "{server}: {warnings:?}");
        assert!(warning.is_none_or(
            |warning| warning.contains("expired at") && warning.contains(&format!("CN={root}"))
        ));
    }
}

/// The step `pgvector` also runs this on PostgreSQL 18.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn scram_works_with_the_iterations_of_materialize() {
    let fixture = Fixture::start_with(&[], "").await;
    let admin = fixture.cluster.connect().await.unwrap();
    // SASLprep maps the ligature to "fi". Before version 16 the count is fixed, except in a given secret.
    let create = "DO $$ BEGIN IF current_setting('server_version_num')::int >= 160000 THEN \
            SET scram_iterations = 600000; CREATE ROLE slow LOGIN PASSWORD 'fine'; \
        ELSE CREATE ROLE slow LOGIN PASSWORD '$SECRET'; END IF; END $$";
    admin
        .batch_execute(&create.replace("$SECRET", SECRET))
        .await
        .unwrap();
    let excessive = SECRET.replace("600000", "5000001");
    let create = format!("CREATE ROLE excessive LOGIN PASSWORD '{excessive}'");
    admin.batch_execute(&create).await.unwrap();
    let stored = "SELECT rolpassword FROM pg_authid WHERE rolname = 'slow'";
    let stored: String = admin.query_one(stored, &[]).await.unwrap().get(0);
    assert!(stored.starts_with("SCRAM-SHA-256$600000:"));
    for (password, query, connects) in [
        ("fine", "sslmode=disable", true),
        (
            "%EF%AC%81ne",
            "sslmode=require&channel_binding=require",
            true,
        ),
        ("fine", "sslmode=require&channel_binding=disable", true),
        ("fine", "sslmode=disable&channel_binding=require", false),
        ("wrong", "sslmode=require", false),
    ] {
        let url = format!("slow:{password}@localhost:$PORT/postgres?{query}");
        fixture.check(&url, connects).await;
    }
    let options = fixture
        .options("excessive:fine@localhost:$PORT/postgres")
        .unwrap();
    let error = connect(&options).await.err().unwrap();
    assert_eq!(error.code.as_deref(), Some("08P01"));
    assert!(error.message.contains("the limit is 5000000"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn client_certificates_authenticate_and_can_be_renewed() {
    let mut fixture = Fixture::start(&["hostssl all all all cert"]).await;
    let authority = fixture.cluster.authority_file();
    std::fs::write(&authority, std::fs::read(fixture.file("root.crt")).unwrap()).unwrap();
    let admin = fixture.cluster.connect().await.unwrap();
    let setting = format!("ALTER SYSTEM SET ssl_ca_file = '{}'", authority.display());
    admin.batch_execute(&setting).await.unwrap();
    fixture.serve("v1").await;
    let url = |certificate: &str, key: &str| {
        format!("$SERVER?sslmode=require&sslcert=$DIR/{certificate}.crt&sslkey=$DIR/{key}.key")
    };
    fixture.check("$SERVER?sslmode=require", false).await;
    fixture.check(&url("client", "client"), true).await;
    fixture.check(&url("client", "client+der"), true).await;
    fixture.check(&url("stranger", "stranger"), false).await;
    for (key, says) in [
        ("v1", "is not the key of"),
        ("none", "none.key"),
        ("encrypted", "openssl pkey"),
    ] {
        let error = fixture.options(&url("client", key)).unwrap_err();
        assert!(error.contains(says), "{error}");
    }

    let options = fixture.options(&url("stranger", "stranger")).unwrap();
    for (from, to) in [
        ("client.crt", "stranger.crt"),
        ("client.key", "stranger.key"),
    ] {
        assert!(connect(&options).await.is_err());
        std::fs::copy(fixture.file(from), fixture.file(to)).unwrap();
    }
    assert!(connect(&options).await.is_ok());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn urls_are_read_as_psql_reads_them() {
    let mut fixture = Fixture::start(&["hostssl template1 all all reject"]).await;
    fixture.serve("v1").await;
    for (url, connects) in [
        ("$SERVER?sslmode=allow", true),
        ("$SERVER?ssl=true", true),
        ("$SERVER?sslmode=require&channel_binding=require", true),
        (
            "$SERVER?sslmode=verify-full&sslmode=require&sslrootcert=",
            true,
        ),
        (
            "$SERVER?gssencmode=disable&sslcompression=0&sslsni=0&client_encoding=UTF8",
            true,
        ),
        (
            "$SERVER?keepalives_count=3&fallback_application_name=a",
            true,
        ),
        (
            "$SERVER?application_name=joe@it's%5C&options=-c%20work_mem%3D8MB",
            true,
        ),
        ("$SERVER?ssl_min_protocol_version=TLSv1.3", true),
        ("$LOGIN@localhost:$PORT,127.0.0.1:$PORT/postgres", true),
        ("$LOGIN@localhost/postgres?port=$PORT", true),
        (
            "$LOGIN@/postgres?hostaddr=127.0.0.1&port=$PORT&sslmode=require",
            true,
        ),
        (
            "$LOGIN@/postgres?host=$SOCKET&port=$PORT&sslmode=require",
            true,
        ),
        ("$SERVER?dbname=template1&sslmode=prefer", true),
        ("$SERVER?dbname=template1&sslmode=require", false),
        ("$SERVER?ssl_min_protocol_version=TLSv9", false),
        ("$SERVER?nonsense=1", false),
        ("$SERVER?sslmode=require&sslrootcert=$DIR/v1.key", false),
        ("$SERVER?sslmode=verify-ca&sslrootcert=$DIR/none", false),
        ("$SERVER?sslmode=verify-full&sslrootcert=$DIR/none", false),
        ("$SERVER?target_session_attrs=primary", true),
        ("$SERVER?target_session_attrs=standby", false),
        ("$SERVER?target_session_attrs=prefer-standby", true),
        (
            "$SERVER?passfile=$DIR/none&replication=0&requiressl=0",
            true,
        ),
    ] {
        fixture.check(url, connects).await;
    }
    // psql would connect without verification.
    let missing = fixture.options("$SERVER?sslmode=require&sslrootcert=$DIR/none");
    let error = missing.unwrap_err();
    assert!(error.contains("which sslrootcert names"), "{error}");
    let error = fixture.options("$SERVER?sslcrl=a").unwrap_err();
    assert!(error.contains("sslcrl is not supported"), "{error}");

    let file = fixture.file("pgpass");
    for (entries, connects) in [
        ("*:*:*:*:$", true),
        ("*:*:*:*:wrong\n*:*:*:*:$", false),
        (
            "#*:*:*:*:a\n*:1:*:*:b\nlocalhost:*:postgres:postgres:\\$",
            true,
        ),
    ] {
        std::fs::write(&file, entries.replace('$', PASSWORD)).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        let url = "postgres@localhost:$PORT?passfile=$DIR/pgpass";
        fixture.check(url, connects).await;
        fixture.check("$SERVER?passfile=$DIR/pgpass", true).await;
    }
    let several = fixture.options("postgres@localhost,127.0.0.1?passfile=$DIR/pgpass");
    assert!(several.unwrap_err().contains("the same password"));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn target_session_attrs_chooses_between_primary_and_standby() {
    let primary = Cluster::start(Options::default()).await.unwrap();
    let standby = primary.standby().await.unwrap();
    for (wanted, other, chosen) in [
        ("primary", &standby, &primary),
        ("standby", &primary, &standby),
        ("prefer-standby", &primary, &standby),
    ] {
        let hosts = format!("{},{}", other.address(), chosen.address());
        let url = format!("postgres://postgres:{PASSWORD}@{hosts}?target_session_attrs={wanted}");
        let options = ConnectOptions::parse(Names::materialize(), &url, None).unwrap();
        let connected = connect(&options).await.unwrap();
        let row = connected
            .client
            .query_one("SELECT pg_is_in_recovery()", &[]);
        assert_eq!(row.await.unwrap().get::<_, bool>(0), wanted != "primary");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn passwords_are_prepared_and_looked_up_as_psql_does() {
    let fixture = Fixture::start_with(&[], "").await;
    let admin = fixture.cluster.connect().await.unwrap();
    let user = whoami::username().unwrap();
    if user != "postgres" {
        let create = format!("CREATE ROLE \"{user}\" LOGIN");
        admin.batch_execute(&create).await.unwrap();
    }
    // Unassigned, empty or prohibited before normalization, and with a direction that it changes.
    for password in [
        "ᵃb", "\u{ad}", "a\u{340}", "aℵ", "א™א", "\u{fb1d}", "a\u{a0}b",
    ] {
        let alter = format!("ALTER ROLE \"{user}\" PASSWORD '{password}'");
        admin.batch_execute(&alter).await.unwrap();
        let file = fixture.file("pgpass");
        let entry = format!("*:*:*:{user}:{password}\r\n");
        std::fs::write(&file, [b"# caf\xe9\n", entry.as_bytes()].concat()).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        fixture
            .check("localhost:$PORT/postgres?passfile=$DIR/pgpass", true)
            .await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn channel_binding_works_with_a_certificate_signed_with_rsa_pss() {
    let script = "for digest in sha1 sha256 sha384 sha512; do openssl req -x509 -newkey rsa:2048 -nodes \
        -subj /CN=localhost -$digest -sigopt rsa_padding_mode:pss -keyout $digest.key -out $digest.crt; done";
    let mut fixture = Fixture::start_with(&[], script).await;
    for digest in ["sha1", "sha256", "sha384", "sha512"] {
        fixture.serve(digest).await;
        fixture
            .check("$SERVER?sslmode=require&channel_binding=require", true)
            .await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn pgbouncer_forwards_cancel_requests_and_survives_them() {
    let cluster = Cluster::start(Options::default()).await.unwrap();
    let pooler = PgBouncer::start(&cluster, PoolMode::Transaction)
        .await
        .unwrap();
    let url = pooler.url("postgres", "postgres");
    let options = ConnectOptions::parse(Names::materialize(), &url, None).unwrap();
    let admin = cluster.connect().await.unwrap();
    let await_sleepers = async |count: u64| {
        let sleepers = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        test_wait::until(&format!("{count} sleeping sessions"), async || {
            admin.execute(sleepers, &[]).await.unwrap() == count
        })
        .await;
    };
    for _ in 0..10 {
        let connected = connect(&options).await.unwrap();
        tokio::select! {
            result = connected.client.batch_execute("SELECT pg_sleep(600)") => panic!("{result:?}"),
            () = await_sleepers(1) => {}
        }
        connected.cancel().await.unwrap();
        await_sleepers(0).await;
    }
}
