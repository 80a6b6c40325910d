//! Bindings generated from `materialize:sink/redis`.

wasmtime::component::bindgen!({
    path: "wit/v0.1.3",
    interfaces: "import materialize:sink/redis@0.1.3;",
    imports: {
        "materialize:sink/redis.declare-acl": trappable,
        default: async | trappable,
    },
});

pub(crate) use materialize::sink::redis as wire;
