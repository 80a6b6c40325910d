//! The same tests for a sink in each language.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod builds;
mod crashes;
mod doors;
mod exactness;
mod first_sink;
mod javascript;
mod libraries;
mod memory;
mod misbehaviour;
mod optional_exports;
mod postgres;
mod projects;
mod python;
mod python_vendors;
mod redis;
mod tutorial;

/// Makes a test of each function for each language. The function gets the name of the component.
macro_rules! in_each_language {
    ($($test:ident),* $(,)?) => {
        in_each_language!(@ rust "kv-rust" $($test)*);
        in_each_language!(@ javascript "kv-javascript" $($test)*);
        in_each_language!(@ typescript "kv-typescript" $($test)*);
        in_each_language!(@ python "kv-python" $($test)*);
        in_each_language!(@ c "kv-c" $($test)*);
        in_each_language!(@ cpp "kv-cpp" $($test)*);
        in_each_language!(@ zig "kv-zig" $($test)*);
        in_each_language!(@ go "kv-go" $($test)*);
    };
    (@ $language:ident $component:literal $($test:ident)*) => {
        mod $language {
            $(
                #[tokio::test(flavor = "multi_thread")]
                #[ignore = "needs the test components and their compilers"]
                async fn $test() {
                    super::$test($component).await;
                }
            )*
        }
    };
}
use in_each_language;
