//! A real collector gets the spans of real nodes, with the sender's span above them and the target's below.

use std::sync::Arc;

use anyhow::{Context, ensure};
use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::routing::post;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, StatusCode};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use prost::Message;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::support::tls::{AUTHORITY, https_proxy};
use super::support::{Http, TestNode, message_to, stop_all, three_nodes_with, until};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const SENDER: &str = "00f067aa0ba902b7";
const STATE: &str = "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE";

/// A span, and the id of the node that it came from.
#[derive(Clone, Debug)]
struct ExportedSpan {
    node: String,
    span: Span,
}

impl ExportedSpan {
    fn attribute(&self, key: &str) -> Option<String> {
        find_attribute(&self.span.attributes, key)
    }

    fn failed(&self) -> bool {
        self.span.status.as_ref().is_some_and(|status| status.code == 2)
    }
}

fn find_attribute(attributes: &[KeyValue], key: &str) -> Option<String> {
    let found = attributes.iter().find(|one| one.key == key)?;
    match found.value.as_ref()?.value.as_ref()? {
        any_value::Value::StringValue(text) => Some(text.clone()),
        any_value::Value::IntValue(number) => Some(number.to_string()),
        _ => None,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Takes spans over gRPC, or over HTTP.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<ExportedSpan>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        if request.metadata().get("authorization").is_none_or(|token| token != "Bearer collector") {
            return Err(tonic::Status::unauthenticated("who is it?"));
        }
        self.record(request.into_inner());
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    fn record(&self, request: ExportTraceServiceRequest) {
        for resource in request.resource_spans {
            let attributes = resource.resource.map(|resource| resource.attributes).unwrap_or_default();
            let node = find_attribute(&attributes, "service.instance.id").unwrap_or_default();
            let spans = resource.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().extend(spans.map(|span| ExportedSpan { node: node.clone(), span }));
        }
    }

    async fn over_grpc(&self, tasks: &mut JoinSet<()>) -> anyhow::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let server = Server::builder().add_service(TraceServiceServer::new(self.clone()));
        tasks.spawn(async move {
            let _ended = server.serve_with_incoming(TcpIncoming::from(listener)).await;
        });
        Ok(url)
    }

    async fn over_http(&self, tasks: &mut JoinSet<()>) -> anyhow::Result<String> {
        let take = |State(collector): State<Self>, body: Bytes| async move {
            match ExportTraceServiceRequest::decode(body) {
                Ok(request) => collector.record(request),
                Err(_) => return StatusCode::BAD_REQUEST,
            }
            StatusCode::OK
        };
        let router = Router::new().route("/v1/traces", post(take)).with_state(self.clone());
        serve(router, tasks).await
    }

    /// Waits for the span of this name in this trace.
    async fn find(&self, trace: &str, name: &str) -> anyhow::Result<ExportedSpan> {
        until(name, || async {
            let seen = self.0.lock().clone();
            let found = seen.iter().find(|seen| seen.span.name == name && hex(&seen.span.trace_id) == trace);
            found.cloned().with_context(|| {
                let names: Vec<_> =
                    seen.iter().map(|seen| (&seen.span.name, hex(&seen.span.trace_id))).collect();
                format!("only {names:?}")
            })
        })
        .await
    }
}

async fn serve(router: Router, tasks: &mut JoinSet<()>) -> anyhow::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tasks.spawn(async move {
        let _ended = axum::serve(listener, router).await;
    });
    Ok(url)
}

/// The headers of what a service was sent.
type ReceivedHeaders = Arc<Mutex<Vec<HeaderMap>>>;

/// A service that takes messages and takes part in transactions.
async fn service(received: &ReceivedHeaders, tasks: &mut JoinSet<()>) -> anyhow::Result<String> {
    let take = |State(received): State<ReceivedHeaders>, headers: HeaderMap| async move {
        received.lock().push(headers)
    };
    let router = Router::new()
        .route("/messages", post(take))
        .route("/transactions/prepare", post(|| async { r#"{"state":"prepared"}"# }))
        .fallback(|| async {});
    serve(router.with_state(Arc::clone(received)), tasks).await
}

/// Sends in a trace; `flags` say whether it is sampled.
async fn send(http: &Http, url: &str, body: &Value, flags: &str) -> anyhow::Result<Value> {
    let request = Request::post(url)
        .header("content-type", "application/json")
        .header("traceparent", format!("00-{TRACE}-{SENDER}-{flags}"))
        .header("tracestate", STATE)
        .body(Full::from(body.to_string()))?;
    let (status, _, bytes) = http.send_request(request).await?;
    ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&bytes));
    Ok(serde_json::from_slice(&bytes)?)
}

/// The trace context that the newest delivery brought.
async fn delivered(received: &ReceivedHeaders) -> anyhow::Result<(String, String)> {
    let headers = until("delivered", || async { received.lock().pop().context("nothing came") }).await?;
    let text = |name: &str| anyhow::Ok(headers.get(name).context("no header")?.to_str()?.to_owned());
    Ok((text("traceparent")?, text("tracestate")?))
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_lead_from_the_sender_through_two_nodes_to_the_target() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut tasks = JoinSet::new();
    let collector = Collector::default();
    let received = ReceivedHeaders::default();
    let endpoint = collector.over_grpc(&mut tasks).await?;
    let settings =
        [("tracing.endpoint", endpoint.as_str()), ("tracing.headers", "authorization=Bearer%20collector")];
    let mut nodes = three_nodes_with(folder.path(), &http, &settings).await?;
    let target = json!({"name": "target", "url": service(&received, &mut tasks).await?});
    let (status, answer) = http.post(&format!("{}/api/v1/services/register", nodes[0].url), target).await?;
    ensure!(status.is_success(), "{status}: {answer}");

    // The leader of the messages delivers them, and another node takes this one.
    let leader = super::support::leader(&http, &nodes[0].url, "messages").await?;
    let follower = nodes.iter().find(|node| node.id() != leader).context("no follower")?;
    let sent = send(&http, &format!("{}/api/v1/messages", follower.url), &message_to("target"), "01").await?;
    let accept = collector.find(TRACE, "POST /api/v1/messages").await?;
    let commit = collector.find(TRACE, "commit").await?;
    let attempt = collector.find(TRACE, "deliver target").await?;
    assert_eq!(hex(&accept.span.parent_span_id), SENDER);
    assert_eq!(commit.span.parent_span_id, accept.span.span_id);
    assert_eq!(attempt.span.parent_span_id, accept.span.span_id);
    assert_eq!((accept.node, attempt.node.clone()), (follower.id().to_string(), leader.to_string()));
    for seen in [&commit, &attempt] {
        assert_eq!(seen.attribute("messaging.message.id").as_deref(), sent["id"].as_str());
        assert_eq!((seen.span.trace_state.as_str(), seen.failed()), (STATE, false));
    }
    assert_eq!(attempt.attribute("http.response.status_code").as_deref(), Some("200"));
    assert_eq!(attempt.attribute("hub.outcome").as_deref(), Some("delivered"));
    let (parent, state) = delivered(&received).await?;
    assert_eq!(parent, format!("00-{TRACE}-{}-01", hex(&attempt.span.span_id)));
    assert_eq!(state, STATE);

    // The context of a trace that is not sampled is passed on unchanged.
    send(&http, &format!("{}/api/v1/messages", follower.url), &message_to("target"), "00").await?;
    assert_eq!(delivered(&received).await?, (format!("00-{TRACE}-{SENDER}-00"), STATE.to_owned()));

    calls_stand_in_the_trace_of_their_transaction(&http, &follower.url, &collector).await?;
    let attempts = collector.0.lock().iter().filter(|seen| seen.span.name == "deliver target").count();
    assert_eq!(attempts, 1, "the trace that is not sampled was recorded");
    stop_all(&mut nodes).await;
    Ok(())
}

/// That trace is linked with the one in which it was begun, both ways.
async fn calls_stand_in_the_trace_of_their_transaction(
    http: &Http,
    url: &str,
    collector: &Collector,
) -> anyhow::Result<()> {
    let body = json!({"participants": [{"service": "target"}]});
    let begun = send(http, &format!("{url}/api/v1/transactions?mode=one_shot"), &body, "01").await?;
    let id = begun["id"].as_str().context("no id")?.replace('-', "");
    let request = collector.find(TRACE, "POST /api/v1/transactions").await?;
    let first = collector.find(&id, "transaction").await?;
    assert_eq!(first.span.links[0].span_id, request.span.span_id);
    assert_eq!(request.span.links[0].span_id, first.span.span_id);
    for name in ["prepare target", "commit target"] {
        let call = collector.find(&id, name).await?;
        assert_eq!(call.span.parent_span_id, first.span.span_id, "{name}");
        assert_eq!(call.attribute("http.response.status_code").as_deref(), Some("200"), "{name}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_spans_are_sent_before_a_node_ends() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut tasks = JoinSet::new();
    let collector = Collector::default();
    let received = ReceivedHeaders::default();
    let endpoint = collector.over_http(&mut tasks).await?;
    let settings = [("tracing.endpoint", endpoint.as_str()), ("tracing.protocol", "http/protobuf")];
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    node.ready(&http).await?;
    let target = json!({"name": "target", "url": service(&received, &mut tasks).await?});
    let (status, answer) = http.post(&format!("{}/api/v1/services/register", node.url), target).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    send(&http, &format!("{}/api/v1/messages", node.url), &message_to("target"), "01").await?;
    delivered(&received).await?;
    node.stop().await;
    let names: Vec<_> = collector.0.lock().iter().map(|seen| seen.span.name.clone()).collect();
    for name in ["POST /api/v1/messages", "commit", "deliver target"] {
        assert!(names.iter().any(|found| found == name), "{name} is missing: {names:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_reach_a_collector_with_a_certificate_of_a_private_authority() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut tasks = JoinSet::new();
    for (protocol, alpn) in [("grpc", "h2"), ("http/protobuf", "http/1.1")] {
        let collector = Collector::default();
        let plain = match protocol {
            "grpc" => collector.over_grpc(&mut tasks).await?,
            _ => collector.over_http(&mut tasks).await?,
        };
        let (endpoint, _proxy) = https_proxy(&plain, alpn).await?;
        let settings = [
            ("tracing.endpoint", endpoint.as_str()),
            ("tracing.protocol", protocol),
            ("tracing.headers", "authorization=Bearer%20collector"),
            ("tracing.ca_file", AUTHORITY),
        ];
        let mut node = TestNode::start(&folder.path().join(alpn.replace('/', "-")), &settings).await?;
        node.ready(&http).await?;
        let target =
            json!({"name": "target", "url": service(&ReceivedHeaders::default(), &mut tasks).await?});
        http.post(&format!("{}/api/v1/services/register", node.url), target).await?;
        send(&http, &format!("{}/api/v1/messages", node.url), &message_to("target"), "01").await?;
        collector.find(TRACE, "POST /api/v1/messages").await?;
        node.stop().await;
    }
    Ok(())
}
