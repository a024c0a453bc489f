//! Settings as operators write them, contexts that are passed on, and collectors that work, fail or do not
//! answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hub_core::id::{MessageId, RequestId};
use hub_core::port::{IdSource, SpanKind, Tracer};
use hub_core::time::Timestamp;
use hub_core::trace::TraceContext;
use hub_tls::{Files, Mode, PortKind, Tls};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_sdk::Resource;
use prometheus::Registry;
use prost::Message;
use tokio::net::TcpListener;
use tonic_types::{ErrorDetails, StatusExt as _};

use super::client::{ExportError, OtlpClient};
use super::settings::Protocol;
use super::*;

const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-rojo=1";
const UNSAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00-rojo=1";

#[derive(Default)]
struct SequentialIds(AtomicU64);

impl IdSource for SequentialIds {
    fn message_id(&self, _now: Timestamp) -> MessageId {
        unreachable!("spans are not messages")
    }

    fn request_id(&self) -> RequestId {
        unreachable!("spans are not requests")
    }

    fn random_below(&self, bound: u64) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) % bound
    }

    fn fill_secret(&self, _bytes: &mut [u8]) {}
}

fn settings(endpoint: &str) -> Settings<'_> {
    Settings { endpoint: Some(endpoint), ..Settings::default() }
}

fn build(settings: Settings<'_>) -> (Recorder, BatchExporter, Registry) {
    let options = settings.validate().unwrap().unwrap();
    let registry = Registry::new();
    let ids = Arc::new(SequentialIds::default());
    let (recorder, exporter) = options.build("1".into(), None, ids, &registry).unwrap();
    (recorder, exporter, registry)
}

fn count(registry: &Registry, result: &str) -> u64 {
    let families = registry.gather();
    let metrics = families.iter().flat_map(|family| family.get_metric());
    let found = metrics.filter(|metric| metric.get_label()[0].value() == result);
    found.map(|metric| metric.get_counter().get_value() as u64).sum()
}

#[test]
fn invalid_trace_settings_are_ignored_without_a_collector() {
    let settings = Settings { protocol: Some("smoke signals"), sampler: Some("?"), ..Settings::default() };
    assert!(settings.validate().unwrap().is_none());
}

#[test]
fn endpoints_lead_where_collectors_listen() {
    for (endpoint, traces, protocol, expected) in [
        (Some("http://c:4317"), None, None, (Protocol::Grpc, "http://c:4317/")),
        (Some("https://c/"), None, None, (Protocol::Grpc, "https://c/")),
        (Some("https://c/otlp"), None, None, (Protocol::Http, "https://c/otlp/v1/traces")),
        (None, Some("https://c/spans/"), None, (Protocol::Http, "https://c/spans/")),
        (None, Some("http://c:4317/v1/traces"), None, (Protocol::Grpc, "http://c:4317/")),
        (Some("https://c"), None, Some("http/json"), (Protocol::Http, "https://c/v1/traces")),
        (Some("http://c:4318"), None, None, (Protocol::Http, "http://c:4318/v1/traces")),
        (Some("http://c:4318/otel/"), None, None, (Protocol::Http, "http://c:4318/otel/v1/traces")),
        (Some("http://c:4318"), None, Some("grpc"), (Protocol::Grpc, "http://c:4318/")),
        (Some("http://c:1"), Some("http://d:2/x"), Some("http/protobuf"), (Protocol::Http, "http://d:2/x")),
    ] {
        let settings = Settings { endpoint, traces_endpoint: traces, protocol, ..Settings::default() };
        let options = settings.validate().unwrap().unwrap();
        assert_eq!((options.protocol, &*options.uri.to_string()), expected, "{settings:?}");
    }
}

#[test]
fn what_cannot_be_used_is_named_without_secrets() {
    let good = settings("http://c:4317");
    for (settings, setting) in [
        (settings("c:4317"), "endpoint"),
        (settings("ftp://c"), "endpoint"),
        (settings("http://user:word@c"), "endpoint"),
        (Settings { traces_endpoint: Some("?"), ..good }, "traces_endpoint"),
        (Settings { traces_headers: Some("secret"), ..good }, "traces_headers"),
        (Settings { headers: Some("secret"), ..good }, "headers"),
        (Settings { headers: Some("a=secret%0A"), ..good }, "headers"),
        (Settings { headers: Some("a b=secret"), ..good }, "headers"),
        (Settings { resource_attributes: Some("=x"), ..good }, "resource_attributes"),
    ] {
        let mistakes = settings.validate().unwrap_err();
        assert_eq!(mistakes.iter().map(|one| one.setting).collect::<Vec<_>>(), [setting]);
        assert!(
            !mistakes[0].detail.contains("secret") && !mistakes[0].detail.contains("word"),
            "{mistakes:?}"
        );
    }
}

#[test]
fn unknown_words_and_numbers_cause_a_warning_and_count_as_unset() {
    let plain = settings("http://c:4317");
    let ratio = Settings { sampler: Some("TraceIdRatio"), ..plain };
    for (given, unset, setting) in [
        (Settings { sampler: Some("jaeger_remote"), ..plain }, plain, "sampler"),
        (Settings { sampler_arg: Some("2"), ..ratio }, ratio, "sampler_arg"),
        (Settings { traces_protocol: Some("thrift"), ..plain }, plain, "traces_protocol"),
        (Settings { exporter: Some("zipkin"), ..plain }, plain, "exporter"),
        (Settings { disabled: Some("1"), ..plain }, plain, "disabled"),
    ] {
        let [given, unset] = [given, unset].map(|settings| settings.validate().unwrap().unwrap());
        assert_eq!(given.warnings().iter().map(|one| one.setting).collect::<Vec<_>>(), [setting]);
        assert_eq!(given.protocol, unset.protocol);
        assert_eq!(format!("{:?}", given.sampler), format!("{:?}", unset.sampler));
    }
}

#[test]
fn the_settings_for_traces_override_the_general_ones() {
    let settings = Settings {
        protocol: Some("grpc"),
        traces_protocol: Some("http/protobuf"),
        headers: Some("general=1"),
        traces_headers: Some("traces=1"),
        ..settings("http://c:4317")
    };
    let options = settings.validate().unwrap().unwrap();
    assert_eq!(options.protocol, Protocol::Http);
    assert_eq!(options.headers.keys().collect::<Vec<_>>(), ["traces"]);
}

#[test]
fn resource_exhausted_is_retried_if_it_has_retry_info() {
    let details = ErrorDetails::with_retry_info(Some(Duration::from_secs(1)));
    let status = tonic::Status::with_error_details(tonic::Code::ResourceExhausted, "busy", details);
    assert!(ExportError::from(status).is_retryable);
}

#[test]
fn headers_and_names_are_taken_as_written() {
    let settings = Settings {
        headers: Some("authorization=Basic%20eDp5, x-scope = a"),
        resource_attributes: Some("deployment.environment.name=test%2C2,service.name=other"),
        service_name: Some("hub"),
        ..settings("http://c:4317")
    };
    let options = settings.validate().unwrap().unwrap();
    assert_eq!(
        (&options.headers["authorization"], &options.headers["x-scope"]),
        (&"Basic eDp5".parse().unwrap(), &"a".parse().unwrap())
    );
    assert!(!format!("{options:?}").contains("eDp5"), "it is a secret");
    let resource = Resource::builder_empty().with_attributes(options.resource).build();
    let value = |key: &'static str| resource.get(&key.into()).unwrap().to_string();
    assert_eq!(
        (value("service.name"), value("deployment.environment.name")),
        ("hub".into(), "test,2".into())
    );
}

#[tokio::test]
async fn a_span_stands_between_its_parent_and_what_follows() {
    let (recorder, _exporter, _registry) = build(settings("http://127.0.0.1:9"));
    let span = recorder.begin("a".into(), SpanKind::Server, Some(SAMPLED)).context();
    let parent = TraceContext::parse(SAMPLED).unwrap();
    let own = TraceContext::parse(&span).unwrap();
    assert_eq!((own.trace_id(), own.state, own.flags()), (parent.trace_id(), Some("rojo=1"), 1));
    assert_ne!(own.span_id(), parent.span_id());
    let unsampled = recorder.begin("a".into(), SpanKind::Server, Some(UNSAMPLED)).context();
    assert_eq!(&*unsampled, UNSAMPLED, "it is passed on unchanged");
    let first = recorder.begin("a".into(), SpanKind::Server, None).context();
    assert_eq!(TraceContext::parse(&first).unwrap().flags(), 1);
}

#[tokio::test]
async fn a_trace_that_is_not_sampled_is_not_sampled_further_on() {
    let (recorder, _exporter, _registry) =
        build(Settings { sampler: Some("parentbased_always_off"), ..settings("http://127.0.0.1:9") });
    let first = recorder.begin("a".into(), SpanKind::Server, None).context();
    assert_eq!(TraceContext::parse(&first).unwrap().flags(), 0);
    assert_eq!(TraceContext::parse(&recorder.transaction(7)).unwrap().flags(), 0);
}

#[tokio::test]
async fn nodes_agree_on_the_share_of_transactions() {
    let share = || Settings {
        sampler: Some("parentbased_traceidratio"),
        sampler_arg: Some("0.25"),
        ..settings("http://127.0.0.1:9")
    };
    let (one, ..) = build(share());
    let (other, ..) = build(share());
    // Like the ids of transactions, they differ little, and only at the front.
    let ids = (0..4_000_u128).map(|index| (index << 80) | 0x8000_0000_0000_0000_8000_0000_0000_0001);
    let sampled = ids.filter(|id| {
        let context = one.transaction(*id);
        assert_eq!(context, other.transaction(*id));
        TraceContext::parse(&context).unwrap().flags() == 1
    });
    let sampled = sampled.count();
    assert!((800..1_200).contains(&sampled), "{sampled} of 4000");
}

#[tokio::test]
async fn a_collector_that_never_answers_costs_a_bounded_number_of_spans_and_no_time() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (recorder, exporter, registry) = build(settings(&format!("http://{}", silent.local_addr().unwrap())));
    let worked = async {
        for _ in 0..20_000 {
            drop(recorder.begin("a".into(), SpanKind::Client, Some(SAMPLED)));
        }
        assert!(count(&registry, "dropped") >= 20_000 - 4_096 - 512);
        exporter.shutdown().await;
    };
    tokio::time::timeout(Duration::from_secs(5), worked).await.unwrap();
    assert_eq!(count(&registry, "sent"), 0);
}

/// Answers each call with the next status.
async fn respond_with(listener: TcpListener, statuses: [u16; 3]) {
    for status in statuses {
        let (stream, _) = listener.accept().await.unwrap();
        let service = service_fn(|request: Request<Incoming>| async move {
            assert!(!request.into_body().collect().await.unwrap().to_bytes().is_empty());
            let response = Response::builder().status(status).body(Full::<Bytes>::default());
            Ok::<_, !>(response.unwrap())
        });
        http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn spans_wait_for_a_collector_that_is_busy_and_not_for_one_that_refuses() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (recorder, exporter, registry) =
        build(Settings { protocol: Some("http/protobuf"), ..settings(&url) });
    let record = async |spans: u64, result: &str| {
        for _ in 0..spans {
            drop(recorder.begin("a".into(), SpanKind::Client, Some(SAMPLED)));
        }
        while count(&registry, result) < spans {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let worked = async {
        record(1, "sent").await;
        record(2, "dropped").await;
        exporter.shutdown().await;
    };
    let all = async { tokio::join!(respond_with(listener, [503, 200, 401]), worked) };
    tokio::time::timeout(Duration::from_secs(60), all).await.unwrap();
    assert_eq!((count(&registry, "sent"), count(&registry, "dropped")), (1, 2));
}

#[tokio::test]
async fn a_connection_that_has_died_in_silence_is_replaced() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let options = settings(&url).validate().unwrap().unwrap();
    let client = OtlpClient::new(&options, None, Duration::from_millis(50)).unwrap();
    let calls = async { while client.export(&ExportTraceServiceRequest::default()).await.is_err() {} };
    // Both connections stay open, and nobody reads from them.
    let accepted = async { (listener.accept().await.unwrap(), listener.accept().await.unwrap()) };
    tokio::select! {
        () = calls => panic!("nobody answered"),
        both = tokio::time::timeout(Duration::from_secs(30), accepted) => drop(both.unwrap()),
    }
}

#[tokio::test]
async fn spans_that_wait_are_sent_at_shutdown_and_rejected_ones_count_as_dropped() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (recorder, exporter, registry) =
        build(Settings { protocol: Some("http/protobuf"), headers: Some("key=a%2520b"), ..settings(&url) });
    let service = service_fn(|request: Request<Incoming>| async move {
        assert_eq!(request.uri(), "/v1/traces");
        assert_eq!(request.headers()["content-type"], "application/x-protobuf");
        assert_eq!(request.headers()["key"], "a%20b", "it is decoded once");
        request.into_body().collect().await.unwrap();
        let partial = ExportTracePartialSuccess { rejected_spans: 1, ..Default::default() };
        let reply = ExportTraceServiceResponse { partial_success: Some(partial) };
        Ok::<_, !>(Response::new(Full::<Bytes>::from(reply.encode_to_vec())))
    });
    let collector = async {
        let (stream, _) = listener.accept().await.unwrap();
        http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.unwrap();
    };
    for _ in 0..3 {
        drop(recorder.begin("a".into(), SpanKind::Client, Some(SAMPLED)));
    }
    tokio::select! {
        () = collector => {}
        () = exporter.shutdown() => {}
    }
    assert_eq!((count(&registry, "sent"), count(&registry, "dropped")), (2, 1));
}

#[tokio::test]
async fn grpc_failures_over_tls_say_why_and_whether_to_retry() {
    let dir = tempfile::tempdir().unwrap();
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let certificate = identity.cert.pem();
    let files =
        Files { certificate: dir.path().join("cert"), key: dir.path().join("key"), authorities: None };
    std::fs::write(&files.certificate, &certificate).unwrap();
    std::fs::write(&files.key, identity.signing_key.serialize_pem()).unwrap();
    let tls = Tls::open(Mode::Require, PortKind::Clients, files).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());

    // It responds with the status that the request's header asks for.
    let service = service_fn(|request: Request<Incoming>| async move {
        let status = request.headers()["status"].clone();
        request.into_body().collect().await.unwrap();
        let response = Response::builder()
            .header("content-type", "application/grpc")
            .header("grpc-status", status)
            .header("grpc-message", "no key");
        response.body(Full::<Bytes>::default())
    });
    let collector = async {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(stream) = tls.accept(stream).await {
                // A client may end its connection in any way.
                let server = http2::Builder::new(TokioExecutor::new());
                let _ended = server.serve_connection(TokioIo::new(stream), service).await;
            }
        }
    };
    let calls = async {
        let trusted = Some(certificate.as_bytes());
        for (authorities, headers, reason, is_retryable) in [
            (trusted, "status=14", "it answers Unavailable", true),
            (trusted, "status=8", "it answers ResourceExhausted", false),
            (trusted, "status=16", "it answers Unauthenticated: no key", false),
            (trusted, "status=2", "it answers Unknown", false),
            (None, "status=14", "invalid peer certificate", true),
        ] {
            let options = Settings { headers: Some(headers), ..settings(&url) }.validate().unwrap().unwrap();
            let client = OtlpClient::new(&options, authorities, Duration::from_secs(30)).unwrap();
            let error = client.export(&ExportTraceServiceRequest::default()).await.unwrap_err();
            assert!(error.reason.contains(reason), "{error:?}");
            assert_eq!(error.is_retryable, is_retryable, "{error:?}");
        }
    };
    tokio::select! {
        () = collector => {}
        ended = tokio::time::timeout(Duration::from_secs(60), calls) => ended.unwrap(),
    }
}
