//! Types and calls generated from the newest contract. wasmtime links older patch versions to them.

#![allow(missing_docs, reason = "the contract documents them")]

wasmtime::component::bindgen!({
    path: "wit/v0.1.3",
    // Capabilities generate the bindings of their own interfaces.
    interfaces: "
        import materialize:sink/changes@0.1.3;
        import materialize:sink/log@0.1.3;
        import materialize:sink/clock@0.1.3;
        import materialize:sink/random@0.1.3;
        export materialize:sink/sink@0.1.3;
        export materialize:sink/maintenance@0.1.3;
        export materialize:sink/read-back@0.1.3;
        export materialize:sink/retirement@0.1.3;
        export materialize:sink/diagnostics@0.1.3;
    ",
    imports: {
        "materialize:sink/clock.sleep": async | trappable,
        "materialize:sink/changes.[method]batch.next": async | trappable,
        "materialize:sink/changes.[method]batch.next-json": async | trappable,
        "materialize:sink/changes.[method]batch.reject": async | trappable,
        "materialize:sink/changes.[method]batch.reject-with-server-message": async | trappable,
        default: trappable,
    },
    exports: { default: async },
});

pub use materialize::sink::changes::Batch as BatchHandle;
