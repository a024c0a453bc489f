//! The client of the collector: `opentelemetry-otlp` over gRPC or HTTP, on connections with the hub's TLS settings.
//!
//! The library's own retries are off. They hide failures until the last attempt, and give up on a broken gRPC connection.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hub_core::error::chain;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig, WithTonicConfig};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use parking_lot::Mutex;
use prost::Message;
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;

use crate::BuildError;
use crate::settings::{Options, Protocol};

/// Maximum bytes read of an HTTP response.
const MAX_RESPONSE_SIZE: usize = 64 << 10;

/// Why a batch did not reach the collector.
#[derive(Debug)]
pub(crate) struct ExportError {
    pub(crate) reason: String,
    /// Whether the collector may accept the same spans later.
    pub(crate) is_retryable: bool,
}

/// The result of the latest HTTP request. The library reports neither why a connection failed nor how many spans were rejected.
type HttpOutcome = Arc<Mutex<Option<Result<u64, ExportError>>>>;

/// The client of one collector. It sends one batch at a time.
#[derive(Debug)]
pub(crate) struct OtlpClient {
    exporter: SpanExporter,
    http_outcome: HttpOutcome,
}

impl OtlpClient {
    /// If nothing arrives for `keep_alive` during a gRPC call, the connection is pinged, and has the same time to respond.
    ///
    /// The library also reads headers from the environment, where they would override the hub's flags. So both transports
    /// replace its headers with those of `options`.
    pub(crate) fn new(
        options: &Options,
        authorities: Option<&[u8]>,
        resource: &Resource,
        keep_alive: Duration,
    ) -> Result<Self, BuildError> {
        let https =
            HttpsConnectorBuilder::new().with_tls_config(hub_tls::trust(authorities)?).https_or_http();
        let http_outcome = HttpOutcome::default();
        let mut exporter = match options.protocol {
            Protocol::Grpc => {
                let channel = Endpoint::from(options.uri.clone())
                    .http2_keep_alive_interval(keep_alive)
                    .keep_alive_timeout(keep_alive)
                    .connect_with_connector_lazy(https.enable_http2().build());
                let metadata = MetadataMap::from_headers(options.headers.clone());
                SpanExporter::builder()
                    .with_tonic()
                    .with_channel(channel)
                    .with_interceptor(move |mut request: tonic::Request<()>| {
                        request.metadata_mut().clone_from(&metadata);
                        Ok(request)
                    })
                    .with_retry_policy(RetryPolicy::disabled())
                    .build()?
            }
            Protocol::Http => {
                let client = Client::builder(TokioExecutor::new())
                    .pool_timer(TokioTimer::new())
                    .build(https.enable_http1().build());
                let mut headers = options.headers.clone();
                headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
                SpanExporter::builder()
                    .with_http()
                    .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
                    .with_endpoint(options.uri.to_string())
                    .with_http_client(HttpTransport { client, headers, outcome: Arc::clone(&http_outcome) })
                    .with_retry_policy(RetryPolicy::disabled())
                    .build()?
            }
        };
        exporter.set_resource(resource);
        Ok(Self { exporter, http_outcome })
    }

    /// Makes one attempt to send the spans. Returns how many of them the collector rejected; over gRPC, the library does not say.
    pub(crate) async fn export(&self, spans: Vec<SpanData>) -> Result<u64, ExportError> {
        let result = self.exporter.export(spans).await;
        match (self.http_outcome.lock().take(), result) {
            (Some(outcome), _) => outcome,
            (None, Ok(())) => Ok(0),
            (None, Err(error)) => Err(classify_grpc_error(&error)),
        }
    }
}

/// The library passes on a gRPC status only as text, which ends in `gRPC code: CODE` or `gRPC code: CODE: SOURCE`.
fn classify_grpc_error(error: &OTelSdkError) -> ExportError {
    let text = error.to_string();
    let Some((_, status)) = text.split_once("gRPC code: ") else {
        return ExportError { reason: text, is_retryable: false };
    };
    // Only a failed connection has a source.
    if let Some((_, source)) = status.split_once(": ") {
        return ExportError { reason: source.to_owned(), is_retryable: true };
    }
    let is_retryable = matches!(
        status,
        "Cancelled"
            | "DeadlineExceeded"
            | "ResourceExhausted"
            | "Aborted"
            | "OutOfRange"
            | "Unavailable"
            | "DataLoss"
    );
    ExportError { reason: format!("it answers {status}"), is_retryable }
}

/// Sends the library's HTTP requests, and records their outcome.
#[derive(Debug)]
struct HttpTransport {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    headers: HeaderMap,
    outcome: HttpOutcome,
}

#[async_trait]
impl HttpClient for HttpTransport {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        request.headers_mut().clone_from(&self.headers);
        let response = self.client.request(request.map(Full::new)).await.inspect_err(|error| {
            *self.outcome.lock() = Some(Err(ExportError { reason: chain(error), is_retryable: true }));
        })?;
        let (head, body) = response.into_parts();
        // The status decides whether the spans were accepted, even if the body cannot be read.
        let body = Limited::new(body, MAX_RESPONSE_SIZE).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let outcome = if head.status.is_success() {
            let reply = ExportTraceServiceResponse::decode(body.clone()).unwrap_or_default();
            let rejected = reply.partial_success.map_or(0, |partial| partial.rejected_spans);
            Ok(u64::try_from(rejected).unwrap_or(0))
        } else {
            let is_retryable = matches!(head.status.as_u16(), 429 | 502 | 503 | 504);
            Err(ExportError { reason: format!("it answers {}", head.status), is_retryable })
        };
        *self.outcome.lock() = Some(outcome);
        Ok(Response::from_parts(head, body))
    }
}
