//! Client of the collector: OTLP over gRPC or HTTP.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use http_body_util::{BodyExt, Full, Limited};
use hub_core::error::chain;
use hub_tls::TrustError;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::http::uri::PathAndQuery;
use hyper::{Request, StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codec::{Codec, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Status};
use tonic_prost::ProstDecoder;

use super::settings::{Options, Protocol};

/// The call of OTLP over gRPC.
const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// Maximum bytes read of an answer.
const ANSWER: usize = 64 << 10;
/// If nothing arrives for this long while a call waits, the HTTP/2 connection is pinged, and has the same time to answer. Both
/// together are shorter than the time limit of a call, so no later call uses a dead connection.
pub(crate) const SILENCE: Duration = Duration::from_secs(3);

/// Why the export of spans cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// Its certificate authorities cannot be used.
    #[error("the certificate authorities of the collector cannot be used")]
    Trust(#[from] TrustError),
    /// A metric of the same name exists.
    #[error("metrics could not be registered")]
    Metrics(#[from] prometheus::Error),
}

/// Why spans did not arrive.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// Whether the same spans may be accepted later.
    pub(crate) may_pass: bool,
}

/// Client of one collector.
pub(crate) struct Collector {
    client: Client<HttpsConnector<HttpConnector>, Body>,
    protocol: Protocol,
    uri: Uri,
    headers: HeaderMap,
}

impl Collector {
    pub(crate) fn new(
        options: &Options,
        authorities: Option<&[u8]>,
        silence: Duration,
    ) -> Result<Self, TrustError> {
        let https =
            HttpsConnectorBuilder::new().with_tls_config(hub_tls::trust(authorities)?).https_or_http();
        let is_grpc = options.protocol == Protocol::Grpc;
        let connector = if is_grpc { https.enable_http2().build() } else { https.enable_http1().build() };
        let client = Client::builder(TokioExecutor::new())
            .http2_only(is_grpc)
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .http2_keep_alive_interval(silence)
            .http2_keep_alive_timeout(silence)
            .build(connector);
        let protocol = options.protocol;
        let uri = options.uri.clone();
        let headers = options.headers.clone();
        Ok(Self { client, protocol, uri, headers })
    }

    /// Sends an encoded request with spans, and returns how many of them the collector rejected.
    pub(crate) async fn send(&self, spans: Bytes) -> Result<u64, Failure> {
        let answer = match self.protocol {
            Protocol::Grpc => self.call(spans).await?,
            Protocol::Http => self.post(spans).await?,
        };
        let rejected = answer.partial_success.map_or(0, |partial| partial.rejected_spans);
        Ok(u64::try_from(rejected).unwrap_or(0))
    }

    async fn call(&self, spans: Bytes) -> Result<ExportTraceServiceResponse, Failure> {
        let mut service = Grpc::with_origin(self.client.clone(), self.uri.clone());
        let metadata = MetadataMap::from_headers(self.headers.clone());
        let request = tonic::Request::from_parts(metadata, Extensions::new(), spans);
        let answer = service.unary(request, PathAndQuery::from_static(EXPORT), Encoded).await;
        answer.map(tonic::Response::into_inner).map_err(|status| refused(&status))
    }

    async fn post(&self, spans: Bytes) -> Result<ExportTraceServiceResponse, Failure> {
        let unheard = |reason| Failure { reason, may_pass: true };
        let mut request = Request::post(self.uri.clone())
            .body(Body::new(Full::from(spans)))
            .map_err(|error| Failure { reason: chain(&error), may_pass: false })?;
        *request.headers_mut() = self.headers.clone();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let response = self.client.request(request).await.map_err(|error| unheard(chain(&error)))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER).collect().await;
        if !status.is_success() {
            return Err(Failure { reason: format!("it answers {status}"), may_pass: may_pass(status) });
        }
        // The spans were accepted, even if the body cannot be read.
        let bytes = body.map(|body| body.to_bytes()).unwrap_or_else(|_| Bytes::new());
        Ok(ExportTraceServiceResponse::decode(bytes).unwrap_or_default())
    }
}

/// Sends a request that is already encoded.
struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = ExportTraceServiceResponse;
    type Encoder = Self;
    type Decoder = ProstDecoder<ExportTraceServiceResponse>;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::default()
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, request: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&request);
        Ok(())
    }
}

/// The status codes that OTLP calls retryable.
const fn may_pass(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 502 | 503 | 504)
}

fn refused(status: &Status) -> Failure {
    let may_pass = match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::ResourceExhausted
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        // No answer at all: the connection failed.
        Code::Unknown => std::error::Error::source(status).is_some(),
        _ => false,
    };
    let reason = match std::error::Error::source(status) {
        Some(source) => chain(source),
        None => format!("it answers {:?}: {}", status.code(), status.message()),
    };
    Failure { reason, may_pass }
}
