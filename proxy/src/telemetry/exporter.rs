//! Sends traces to an OpenTelemetry collector over HTTP.
//!
//! OpenTelemetry's library reads its `OTEL_…` variables, samples, queues spans and sends them in
//! batches. This module adds TLS with the proxy's own library, a default name for the service, and a
//! check of the numbers.

use std::env;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use opentelemetry::KeyValue;
use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::SdkTracerProvider;
use reqwest::blocking::Client;
use uuid::Uuid;

use super::span_counts::SpanCounter;
use crate::http_client::client_tls;

/// OpenTelemetry ignores values that are not numbers. Some numbers would use up the memory or a CPU.
const NUMBERS: [&str; 5] = [
    "OTEL_BSP_MAX_QUEUE_SIZE",
    "OTEL_BSP_MAX_EXPORT_BATCH_SIZE",
    "OTEL_BSP_SCHEDULE_DELAY",
    "OTEL_EXPORTER_OTLP_TIMEOUT",
    "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT",
];
const MAX_NUMBER: u32 = 1_000_000;
const DEFAULT_QUEUE_SIZE: usize = 2_048;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the provider that sends spans. `None` if the environment names no collector or turns traces
/// off. Errors don't contain the endpoint or the headers, which may be secret.
pub(super) fn provider() -> Result<Option<SdkTracerProvider>, String> {
    let Some(endpoint) = exporter_variable("ENDPOINT") else {
        return Ok(None);
    };
    let is = |name, value| variable(name).is_some_and(|text| text.eq_ignore_ascii_case(value));
    let is_disabled = is("OTEL_SDK_DISABLED", "true") || is("OTEL_SDK_DISABLED", "1");
    if is_disabled || is("OTEL_TRACES_EXPORTER", "none") {
        return Ok(None);
    }
    let is_url = endpoint.parse::<Uri>().is_ok_and(|uri| {
        let authority = uri.authority();
        uri.scheme().is_some() && authority.is_some_and(|to| !to.as_str().contains('@'))
    });
    if !is_url {
        return Err("OTEL_EXPORTER_OTLP_ENDPOINT is not a URL without a password, such as \
             http://127.0.0.1:4318"
            .into());
    }
    for name in NUMBERS {
        let number = variable(name).map(|text| text.parse::<u32>());
        if number
            .is_some_and(|number| !number.is_ok_and(|number| (1..=MAX_NUMBER).contains(&number)))
        {
            return Err(format!("{name} is not a number from 1 to {MAX_NUMBER}"));
        }
    }
    let counter = Arc::new(SpanCounter::default());
    let exporter = SpanExporter::builder().with_http().with_http_client(counter.client(client()?));
    let exporter = exporter.build().map_err(|error| error.to_string())?;
    let size = variable("OTEL_BSP_MAX_QUEUE_SIZE").and_then(|text| text.parse().ok());
    let queue = counter.queue(exporter, size.unwrap_or(DEFAULT_QUEUE_SIZE));
    let provider =
        SdkTracerProvider::builder().with_span_processor(queue).with_resource(resource());
    Ok(Some(provider.build()))
}

/// Describes this process. The environment overrides the defaults.
fn resource() -> Resource {
    let defaults = [
        KeyValue::new("service.name", "everlock"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", Uuid::now_v7().to_string()),
    ];
    let name = variable("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name));
    Resource::builder_empty()
        .with_attributes(defaults)
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(name)
        .build()
}

/// The value of a variable, if it is not blank.
fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.trim().is_empty())
}

/// The value of an exporter's variable for traces, or else of the one for all signals.
fn exporter_variable(name: &str) -> Option<String> {
    let own = variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"));
    own.or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

/// The client of the exporter's thread.
fn client() -> Result<Client, String> {
    let ca = exporter_variable("CERTIFICATE")
        .map(|path| crate::settings::text::read_file(path.as_ref()))
        .transpose();
    let tls = ca
        .map_err(|error| error.to_string())
        .and_then(|ca| client_tls(ca.as_deref()))
        .map_err(|problem| format!("OTEL_EXPORTER_OTLP_CERTIFICATE: {problem}"))?;
    let timeout = exporter_variable("TIMEOUT").and_then(|text| text.parse().ok());
    let client = Client::builder()
        .tls_backend_preconfigured(tls)
        .timeout(timeout.map_or(DEFAULT_TIMEOUT, Duration::from_millis))
        .no_proxy();
    // A blocking client can't be created on a thread of the runtime.
    let created = std::thread::spawn(|| client.build()).join();
    created
        .map_err(|_| "the client of the exporter can't be created".to_owned())?
        .map_err(|error| error.to_string())
}
