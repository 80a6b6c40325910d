//! Bindings generated from `materialize:sink/http`.

wasmtime::component::bindgen!({
    path: "wit/v0.1.2",
    interfaces: "import materialize:sink/http@0.1.2;",
    imports: {
        "materialize:sink/http.send": async | trappable,
        "materialize:sink/http.[method]exchange.wait": async | trappable,
        "materialize:sink/http.[method]exchange.ready": async | trappable,
        default: trappable,
    },
});

pub(crate) use materialize::sink::http as wire;
