//! Bindings generated from `materialize:sink/postgres`.

wasmtime::component::bindgen!({
    path: "wit/v0.1",
    interfaces: "import materialize:sink/postgres@0.1.0;",
    imports: {
        "materialize:sink/postgres": async | trappable,
        "materialize:sink/postgres.[drop]transaction": trappable,
        "materialize:sink/postgres.[drop]copy-stream": trappable,
        default: trappable,
    },
});

pub(crate) use materialize::sink::postgres as wire;
