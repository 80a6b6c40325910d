//! Types and calls generated from the contract, `wit/v0.1`.

#![allow(missing_docs, reason = "the contract documents them")]

wasmtime::component::bindgen!({
    path: "wit/v0.1",
    // Capabilities generate the bindings of their own interfaces.
    interfaces: "
        import materialize:sink/changes@0.1.0;
        import materialize:sink/log@0.1.0;
        import materialize:sink/clock@0.1.0;
        import materialize:sink/random@0.1.0;
        export materialize:sink/sink@0.1.0;
        export materialize:sink/maintenance@0.1.0;
        export materialize:sink/read-back@0.1.0;
        export materialize:sink/retirement@0.1.0;
    ",
    imports: {
        "materialize:sink/clock.sleep": async | trappable,
        "materialize:sink/changes.[method]batch.next": async | trappable,
        "materialize:sink/changes.[method]batch.next-json": async | trappable,
        "materialize:sink/changes.[method]batch.reject": async | trappable,
        default: trappable,
    },
    exports: { default: async },
});

pub use materialize::sink::changes::Batch as BatchHandle;
