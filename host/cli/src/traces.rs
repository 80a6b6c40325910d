//! Exports traces over OTLP when the usual environment variables name a collector. Without the feature
//! `opentelemetry`, there are none.

#[cfg(feature = "opentelemetry")]
pub use exported::{flush, layer};
#[cfg(not(feature = "opentelemetry"))]
pub use none::{flush, layer};

#[cfg(feature = "opentelemetry")]
mod exported {
    use std::collections::HashMap;
    use std::sync::OnceLock;
    use std::time::Duration;

    use opentelemetry::propagation::TextMapPropagator as _;
    use opentelemetry::trace::TracerProvider as _;
    use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _};
    use opentelemetry_sdk::Resource;
    use opentelemetry_sdk::propagation::TraceContextPropagator;
    use opentelemetry_sdk::trace::SdkTracerProvider;
    use reqwest::header::HeaderMap;
    use tracing::Subscriber;
    use tracing_opentelemetry::OpenTelemetrySpanExt as _;
    use tracing_subscriber::Layer;
    use tracing_subscriber::filter::filter_fn;
    use tracing_subscriber::registry::LookupSpan;

    /// These name a collector. The exporter reads them, and others, itself.
    const ENDPOINTS: [&str; 2] = [
        "OTEL_EXPORTER_OTLP_ENDPOINT",
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    ];

    /// How long the collector may take at the end of the program.
    const FLUSH: Duration = Duration::from_secs(5);

    static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

    /// The layer that exports spans, if there is a collector.
    pub fn layer<S>() -> Option<impl Layer<S>>
    where
        S: Subscriber + for<'span> LookupSpan<'span>,
    {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        if !ENDPOINTS.into_iter().any(is_set) {
            return None;
        }
        let provider = match provider() {
            Ok(provider) => provider,
            Err(error) => {
                // The log begins after this.
                let text = format!("cannot export traces: {error}; check OTEL_EXPORTER_OTLP_*");
                crate::output::tell(&text);
                return None;
            }
        };
        let tracer = provider.tracer("mz-wasm-sink");
        let _ = PROVIDER.set(provider);
        mz_sink_runtime::set_trace_propagator(add);
        let exporting = tracing_opentelemetry::layer()
            .with_tracer(tracer)
            .with_location(false)
            .with_threads(false);
        // The spans of libraries are no concern of an operator.
        let is_own = |about: &tracing::Metadata<'_>| {
            let is_in = |name| about.target().starts_with(name);
            // These two only write the log, which is not exported.
            is_in("mz_sink") && !is_in("mz_sink_runtime") && !is_in("mz_sink_supervisor")
        };
        Some(exporting.with_filter(filter_fn(is_own)))
    }

    fn provider() -> Result<SdkTracerProvider, Box<dyn std::error::Error>> {
        let client = reqwest::blocking::Client::builder()
            .tls_backend_preconfigured(mz_sink_registry::tls(None)?)
            .build()?;
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(client)
            .build()?;
        let service = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| "mz-wasm-sink".into());
        let about = Resource::builder().with_service_name(service).build();
        Ok(SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(about)
            .build())
    }

    /// Sends what has not been sent yet.
    pub fn flush() {
        if let Some(provider) = PROVIDER.get() {
            // There is nobody left who could do something about a failure.
            let _ = provider.shutdown_with_timeout(FLUSH);
        }
    }

    fn add(headers: &mut HeaderMap) {
        let context = tracing::Span::current().context();
        let mut fields = HashMap::<String, String>::new();
        TraceContextPropagator::new().inject_context(&context, &mut fields);
        headers.extend(HeaderMap::try_from(&fields).unwrap_or_default());
    }
}

#[cfg(not(feature = "opentelemetry"))]
mod none {
    use tracing_subscriber::layer::Identity;

    /// No layer.
    pub fn layer() -> Option<Identity> {
        None
    }

    /// Nothing to send.
    pub fn flush() {}
}
