//! A complete capability that no host crate knows: one interface, one type, one registration.

use mz_sink_config::Config;
use mz_sink_message::{Level, Message};
use mz_sink_sandbox::{
    Capability, CapabilityRegistry, Engine, EngineOptions, Limits, LoadError, PluginOptions,
    PluginSink, Registration, SetupError, SinkComponent, StoreData,
};
use wasmtime::component::Linker;

use crate::support::{Guest, save, view, wit};

const WIT: &str = "interface counter { next: func() -> u32; }
    world counting { include http-plugin; import counter; }";

const REGISTRY: CapabilityRegistry = CapabilityRegistry(&[Registration::of::<Counter>()]);

#[derive(Clone, Default, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Counter {
    step: u32,
}

impl Capability for Counter {
    const NAME: &str = "counter";
    const DESCRIPTION: &str = "count";

    fn not_granted() -> Message {
        "add [capabilities.counter]".into()
    }

    fn not_imported() -> Message {
        "remove [capabilities.counter]".into()
    }

    type State = u32;

    fn configure(config: &Config) -> Result<Self, SetupError> {
        Ok(config.capability(Self::NAME)?.unwrap_or_default())
    }

    fn deny_all() -> Self {
        Self::default()
    }

    fn add_to_linker<T: StoreData>(linker: &mut Linker<T>) -> wasmtime::Result<()> {
        let mut interface = linker.instance("materialize:sink/counter@0.1.0")?;
        interface.func_wrap("next", |mut store, (): ()| {
            let (counter, count, _host) = store.data_mut().capability::<Self>();
            *count += counter.step;
            Ok((*count,))
        })
    }

    fn new_state(&self) -> u32 {
        0
    }

    fn granted(config: &Config) -> Vec<String> {
        let section = config.capability::<Self>(Self::NAME).ok().flatten();
        Vec::from_iter(section.map(|counter| format!("step {}", counter.step)))
    }
}

fn config(section: &str) -> Config {
    let text =
        format!("sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 't'\n{section}");
    Config::parse(&text, "c.toml".as_ref(), |_| None).expect("a configuration")
}

#[tokio::test]
async fn a_registered_capability_is_linked_configured_checked_and_reset() {
    let guest = Guest {
        imports: r#"(import "materialize:sink/counter@0.1.0" "next" (func $count (result i32)))"#,
        open: "(drop (call $count))
            (if (i32.ne (call $count) (i32.const 14)) (then unreachable))
            (i32.const 512)",
        ..Guest::default()
    };
    let mut wit = wit();
    wit.push(("counter.wit".into(), WIT.into()));
    let dir = tempfile::tempdir().expect("a directory");
    let file = save(dir.path(), &guest.build_for("counting", &wit));
    let engine = Engine::new(EngineOptions::default()).expect("an engine");
    let unregistered = SinkComponent::load(&engine, &file);
    assert!(matches!(
        unregistered,
        Err(LoadError::UnknownImports { .. })
    ));

    let component =
        SinkComponent::load(&engine.with_capabilities(REGISTRY), &file).expect("a sink");
    let imports = component.inspect().await.expect("a description").imports;
    for (section, level) in [
        ("capabilities.counter.step = 7", Level::Ok),
        ("", Level::Error),
    ] {
        let config = config(section);
        assert_eq!(REGISTRY.check_grants(&config, &imports)[0].level, level);
        let options = PluginOptions {
            limits: Limits::default(),
            capabilities: REGISTRY.configure(&config).expect("capabilities"),
            sink_id: config.sink_id,
            config_json: "{}".into(),
        };
        let mut sink = PluginSink::new(component.clone(), options);
        for _call in 0..2 {
            assert_eq!(sink.open(&[view()]).await.is_ok(), level == Level::Ok);
        }
    }
}

#[test]
fn an_invalid_section_is_refused_by_name_without_its_values() {
    for (section, expected) in [
        ("countr.step = 1", "countr: unknown section"),
        ("counter.step = 'hunter2'", "counter.step: invalid type"),
        ("counter = {}", "counter.step: is missing"),
    ] {
        let result = REGISTRY.configure(&config(&format!("capabilities.{section}")));
        let error = result.err().expect("an error").to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}
