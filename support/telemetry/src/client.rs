//! The client of the collector: OTLP over gRPC or HTTP, with the messages and the gRPC client of
//! `opentelemetry-proto`.
//!
//! `opentelemetry-otlp` 0.33 does not serve:
//!
//! - It reports success when the collector rejects a part of a batch, so those spans would count as sent.
//! - Its errors are plain text, which does not say whether a retry can help. They lack the message of a gRPC
//!   status, and over HTTP the cause of a failed connection, such as an untrusted certificate.
//! - It reads the environment itself. Headers from there override those of our settings, and the build of
//!   its exporter fails on `OTEL_EXPORTER_OTLP_COMPRESSION`, which may be meant for other programs, unless
//!   that algorithm is compiled in.
//! - It would replace only the two `export_…` methods. TLS and the proxy need our own connector either way.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hub_core::error::chain;
use hub_tls::TrustError;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Request, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use prost::Message;
use tokio::net::TcpStream;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Status};
use tonic_types::StatusExt as _;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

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

impl From<Status> for ExportError {
    fn from(status: Status) -> Self {
        let is_retryable = match status.code() {
            Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss => true,
            // Without `RetryInfo`, the batch may be too large for this collector, and would block all later
            // ones.
            Code::ResourceExhausted => status.get_details_retry_info().is_some(),
            // Only a failed connection has a source.
            Code::Unknown => status.source().is_some(),
            _ => false,
        };
        let reason = match status.source() {
            Some(source) => chain(source),
            None => format!("it answers {:?}: {}", status.code(), status.message()),
        };
        Self { reason, is_retryable }
    }
}

type TcpConnector = BoxCloneSyncService<Uri, TokioIo<TcpStream>, io::Error>;

fn tcp_connector(proxy: Option<&Intercept>) -> TcpConnector {
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    let Some(proxy) = proxy else { return TcpConnector::new(direct.map_err(io::Error::other)) };
    let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    TcpConnector::new(tunnel.map_err(io::Error::other))
}

/// The client of one collector.
#[derive(Debug)]
pub(crate) struct OtlpClient {
    client: Client<HttpsConnector<TcpConnector>, Body>,
    protocol: Protocol,
    uri: Uri,
    headers: HeaderMap,
}

impl OtlpClient {
    /// If nothing arrives for `keep_alive` during a gRPC call, the connection is pinged, and has the same
    /// time to respond.
    pub(crate) fn new(
        options: &Options,
        authorities: Option<&[u8]>,
        keep_alive: Duration,
    ) -> Result<Self, TrustError> {
        let https =
            HttpsConnectorBuilder::new().with_tls_config(hub_tls::trust(authorities)?).https_or_http();
        let is_grpc = options.protocol == Protocol::Grpc;
        let tcp = tcp_connector(options.proxy.as_ref());
        let connector = if is_grpc {
            https.enable_http2().wrap_connector(tcp)
        } else {
            https.enable_http1().wrap_connector(tcp)
        };
        let client = Client::builder(TokioExecutor::new())
            .http2_only(is_grpc)
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .http2_keep_alive_interval(keep_alive)
            .http2_keep_alive_timeout(keep_alive)
            .build(connector);
        Ok(Self {
            client,
            protocol: options.protocol,
            uri: options.uri.clone(),
            headers: options.headers.clone(),
        })
    }

    /// Makes one attempt to send the spans. Returns how many of them the collector rejected.
    pub(crate) async fn export(&self, spans: &ExportTraceServiceRequest) -> Result<u64, ExportError> {
        let response = match self.protocol {
            Protocol::Grpc => self.export_grpc(spans).await?,
            Protocol::Http => self.export_http(spans).await?,
        };
        let rejected = response.partial_success.map_or(0, |partial| partial.rejected_spans);
        Ok(u64::try_from(rejected).unwrap_or(0))
    }

    async fn export_grpc(
        &self,
        spans: &ExportTraceServiceRequest,
    ) -> Result<ExportTraceServiceResponse, Status> {
        let mut service = TraceServiceClient::with_origin(self.client.clone(), self.uri.clone());
        let metadata = MetadataMap::from_headers(self.headers.clone());
        let request = tonic::Request::from_parts(metadata, Extensions::new(), spans.clone());
        Ok(service.export(request).await?.into_inner())
    }

    async fn export_http(
        &self,
        spans: &ExportTraceServiceRequest,
    ) -> Result<ExportTraceServiceResponse, ExportError> {
        let mut request = Request::post(self.uri.clone())
            .body(Body::new(Full::<Bytes>::from(spans.encode_to_vec())))
            .map_err(|error| ExportError { reason: chain(&error), is_retryable: false })?;
        *request.headers_mut() = self.headers.clone();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let response = self
            .client
            .request(request)
            .await
            .map_err(|error| ExportError { reason: chain(&error), is_retryable: true })?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_SIZE).collect().await;
        if !status.is_success() {
            let is_retryable = matches!(status.as_u16(), 429 | 502 | 503 | 504);
            return Err(ExportError { reason: format!("it answers {status}"), is_retryable });
        }
        // The spans were accepted, even if the body cannot be read.
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        Ok(ExportTraceServiceResponse::decode(body).unwrap_or_default())
    }
}
