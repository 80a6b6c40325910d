//! The `export!` macro, which turns a sink type into a WebAssembly component.

/// Makes a component from a sink type: `export!(MySink<mz_sink_guest::Imports>);`, once per crate.
/// If the sink also implements [`Maintain`], [`ReadBack`], [`Retire`] or
/// [`Diagnose`](crate::Diagnose), list these after the type.
///
/// Expands to nothing when the target is not wasm32, so that native tests can use the same crate as
/// a library.
#[macro_export]
macro_rules! export {
    (@also Maintain) => {
        impl $crate::component::Maintenance for Component {
            fn run(committed: u64) -> ::std::result::Result<(), $crate::component::wire::Error> {
                OPENED.with_borrow_mut(|sink| $crate::component::maintain(sink, committed))
            }
        }

        $crate::component::maintained::export_maintenance!(
            Component with_types_in $crate::component::maintained
        );
    };
    (@also ReadBack) => {
        impl $crate::component::Readable for Component {
            fn rows(
                view: u32,
                after: ::std::option::Option<::std::vec::Vec<u8>>,
                max: u32,
            ) -> ::std::result::Result<
                $crate::component::wire::Page,
                $crate::component::wire::Error,
            > {
                OPENED.with_borrow_mut(|sink| $crate::component::rows(sink, view, after, max))
            }
        }

        $crate::component::readable::export_read_back!(
            Component with_types_in $crate::component::readable
        );
    };
    (@also Retire) => {
        impl $crate::component::Retirement for Component {
            fn belongings() -> ::std::result::Result<
                ::std::vec::Vec<::std::string::String>,
                $crate::component::wire::Error,
            > {
                OPENED.with_borrow_mut($crate::component::belongings)
            }
            fn retire(
                expected: ::std::string::String,
                keep_data: bool,
            ) -> ::std::result::Result<(), $crate::component::wire::Error> {
                OPENED.with_borrow_mut(|sink| {
                    $crate::component::retire(sink, &expected, keep_data)
                })
            }
        }

        $crate::component::retirable::export_retirement!(
            Component with_types_in $crate::component::retirable
        );
    };
    (@also Diagnose) => {
        impl $crate::component::Diagnostics for Component {
            fn diagnose() -> ::std::result::Result<
                ::std::vec::Vec<::std::string::String>,
                $crate::component::wire::Error,
            > {
                OPENED.with_borrow_mut($crate::component::diagnose)
            }
        }

        $crate::component::diagnosable::export_diagnostics!(
            Component with_types_in $crate::component::diagnosable
        );
    };
    ($sink:ty $(, $extra:ident)* $(,)?) => {
        #[cfg(target_arch = "wasm32")]
        #[allow(unsafe_code)]
        const _: () = {
            struct Component;

            ::std::thread_local! {
                static OPENED: ::std::cell::RefCell<::std::option::Option<$sink>> =
                    const { ::std::cell::RefCell::new(None) };
            }

            impl $crate::component::Guest for Component {
                fn describe() -> $crate::component::wire::Description {
                    $crate::component::describe::<$sink>()
                }
                fn open(
                    context: $crate::component::wire::Context,
                ) -> ::std::result::Result<
                    ::std::option::Option<::std::string::String>,
                    $crate::component::wire::Error,
                > {
                    OPENED.with_borrow_mut(|sink| $crate::component::open(sink, context))
                }
                fn checkpoint() -> ::std::result::Result<
                    ::std::option::Option<::std::string::String>,
                    $crate::component::wire::Error,
                > {
                    OPENED.with_borrow_mut($crate::component::checkpoint)
                }
                fn write(
                    batch: $crate::component::wire::Batch,
                    expected: ::std::option::Option<::std::string::String>,
                    next: ::std::string::String,
                ) -> ::std::result::Result<(), $crate::component::wire::Error> {
                    OPENED.with_borrow_mut(|sink| {
                        $crate::component::write(sink, batch, expected, next)
                    })
                }
                fn close() {
                    OPENED.with_borrow_mut($crate::component::close)
                }
            }

            $crate::component::bindings::export_component!(
                Component with_types_in $crate::component::bindings
            );
            $($crate::export!(@also $extra);)*
        };
    };
}
