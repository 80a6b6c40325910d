//! Uses each name that `host/docs/embedding.md` supports, and no other item of the host. If this file
//! needs an edit to compile, the change breaks users and needs an upgrade step.
//!
//! A function that needs a server or the compiler subprocess is only compiled. The starters and
//! recipes cover the SDKs.

mod runtime {
    use std::process::ExitCode;

    use mz_sink_runtime::{
        ComponentPlace, Config, Failure, Worker, WorkerContext, compile_if_requested, load,
    };
    use tokio::sync::watch;

    const SETTINGS: &str = "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 't'";

    async fn run(component: &ComponentPlace, config: Config) -> Result<u64, Failure> {
        let worker = Worker::prepare(component, config, WorkerContext::default()).await?;
        let progress = worker.progress();
        let (_stop, shutdown) = watch::channel(false);
        worker.run(shutdown).await?;
        Ok(progress.snapshot().rows_committed)
    }

    #[test]
    fn a_process_that_is_not_the_compiler_continues() {
        let code: Option<ExitCode> = compile_if_requested();
        assert!(code.is_none());
    }

    #[test]
    fn a_configuration_comes_from_a_string_or_from_beside_the_component() {
        Config::parse(SETTINGS, "sink.toml".as_ref(), |_| None).unwrap();

        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("mz-wasm-sink.toml"), SETTINGS).unwrap();
        let component = ComponentPlace::File(folder.path().join("sink.wasm"));
        load::config(&component, None).unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failure_says_whether_to_restart() {
        let folder = tempfile::tempdir().unwrap();
        let settings = format!("{SETTINGS}\ncomponent.cache_dir = 'cache'");
        let config = Config::parse(&settings, &folder.path().join("sink.toml"), |_| None).unwrap();
        let missing = ComponentPlace::File(folder.path().join("missing.wasm"));
        let failure = run(&missing, config).await.unwrap_err();
        assert_eq!(failure.code(), "component");
        assert!(!failure.is_transient());
        assert!(!failure.is_fenced());
    }
}

mod supervisor {
    use std::fmt;
    use std::path::PathBuf;

    use mz_sink_supervisor::{
        DesiredStateSource, DirectorySource, Documents, Failure, Listing, Serve, SinkName,
        SupervisorOptions, compile_if_requested, supervise,
    };
    use tokio::sync::watch;

    /// A source that is unavailable without a `root`.
    struct Database {
        root: Option<PathBuf>,
    }

    impl fmt::Display for Database {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("the database")
        }
    }

    impl DesiredStateSource for Database {
        async fn read(&mut self, running: Option<&Serve>) -> Result<Listing, Failure> {
            let Some(root) = &self.root else {
                return Err(Failure::failed("database", "it is unavailable"));
            };
            let name = SinkName {
                tenant: "a".into(),
                sink: "s".into(),
            };
            let tenant = "objects = ['d.s.*']\nmaterialize.url = 'postgres://h'";
            let sink = "component.file = 'builtin:webhook'\nsource.object = 'd.s.t'";
            let mut documents = Documents::default();
            documents.tenants.insert("a".into(), tenant.into());
            documents.sinks.insert(name, sink.into());
            Ok(documents.listing(root, running.cloned().unwrap_or_default(), |_| None))
        }

        async fn changed(&mut self) {
            std::future::pending().await
        }
    }

    async fn failure_of(source: impl DesiredStateSource) -> Failure {
        assert!(compile_if_requested().is_none());
        let (_stop, shutdown) = watch::channel(false);
        let supervised = supervise(source, SupervisorOptions::default(), shutdown);
        supervised.await.expect_err("the source is broken")
    }

    #[tokio::test]
    async fn a_source_without_files_lists_documents() {
        let folder = tempfile::tempdir().unwrap();
        let root = Some(folder.path().to_owned());
        Database { root }.read(None).await.unwrap();
    }

    #[tokio::test]
    async fn a_source_that_cannot_be_read_at_first_ends_the_call() {
        assert_eq!(failure_of(Database { root: None }).await.code(), "database");

        let folder = tempfile::tempdir().unwrap();
        let missing = DirectorySource::new(folder.path().join("missing"));
        assert_eq!(failure_of(missing).await.code(), "config");
    }
}

mod subscribe {
    use futures::TryStreamExt;
    use mz_sink_subscribe::{Error, Subscribe};

    async fn read(subscribe: Subscribe, url: &str) -> Result<(), Error> {
        let mut batches = subscribe.start(url)?;
        while let Some(batch) = batches.try_next().await? {
            let _: bool = batch.is_first();
            let _: Vec<&str> = batch.replace().collect();
            let _: Option<u64> = batch.frontier();
            let _: Option<&str> = batch.token();
            for change in batch.changes() {
                let _: &str = change.view();
                let _: u64 = change.timestamp();
                let _: i64 = change.diff();
                let _: serde_json::Value = change.row()?;
            }
        }
        Ok(())
    }

    #[tokio::test]
    async fn an_invalid_url_is_an_error_with_a_code() {
        let views = Subscribe::views(["orders", "users"])
            .key(["id"])
            .key_of("users", ["org", "name"])
            .resume(None)
            .retry_forever();
        for subscribe in [views, Subscribe::query("SELECT 1")] {
            let error = read(subscribe, "not a URL").await.unwrap_err();
            assert_eq!(error.code(), "arguments");
        }
    }
}

mod core {
    use std::time::Duration;

    use mz_sink_core::batch::{BatchInfo, SinkError};
    use mz_sink_core::checkpoint::Checkpoint;
    use mz_sink_core::decode::Fields;
    use mz_sink_core::session::{Command, Event, Session, SessionConfig, ViewConfig, Write};
    use mz_sink_core::types::{Envelope, Frontier};

    struct Row(Vec<Option<String>>);

    impl Fields for Row {
        fn len(&self) -> usize {
            self.0.len()
        }

        fn get(&self, index: usize) -> Option<&[u8]> {
            self.0.get(index)?.as_deref().map(str::as_bytes)
        }
    }

    fn write(write: &Write) -> Result<(), SinkError> {
        let _: &BatchInfo = &write.info;
        Ok(())
    }

    #[test]
    fn a_session_is_driven_until_it_stops() {
        let view = ViewConfig {
            object: "orders".into(),
            name: None,
            key: vec!["id".into()],
        };
        let config = SessionConfig::new("s".into(), "digest".into(), vec![view], Envelope::Upsert);
        let mut session = Session::new(config, 1);
        let now = Duration::ZERO;
        session.start(now);
        let _: Option<Duration> = session.poll_timeout();
        session.handle(now, Event::Shutdown);
        loop {
            match session.poll_command().expect("a command until the stop") {
                Command::Source { connection, .. } if session.wants_rows(connection) => {
                    session.handle_rows(now, connection, &[], [Row(Vec::new())]);
                }
                Command::Write(batch) => session.handle(now, Event::Written(write(&batch))),
                Command::Stop(_) => break,
                _ => {}
            }
        }
        let committed: Option<Frontier> = session.committed();
        assert_eq!(committed, None);
    }

    #[test]
    fn a_damaged_checkpoint_is_an_error() {
        assert!(Checkpoint::parse("damaged", "s").is_err());
    }
}
