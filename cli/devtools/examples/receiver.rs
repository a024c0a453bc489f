//! The service that `docs/figures` gives to both the hub and Restate: `receiver ADDRESS HANDLER_MS`.
//!
//! It takes that long for each of any number of messages, and counts them. `GET /count` returns the count.

use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::rt::Executor as _;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// Connections that may wait to be accepted. A slow handler gets thousands at once.
const LISTEN_BACKLOG: u32 = 4_096;

const RESTATE_MANIFEST_TYPE: &str = "application/vnd.restate.endpointmanifest.v3+json";
/// One service with one handler, which Restate calls over HTTP/2 as it does with its SDKs.
const RESTATE_MANIFEST: &str = r#"{
    "protocolMode": "BIDI_STREAM",
    "minProtocolVersion": 6,
    "maxProtocolVersion": 6,
    "services": [{"name": "Sink", "ty": "SERVICE", "handlers": [{"name": "take"}]}]
}"#;

const RESTATE_RESULT_TYPE: &str = "application/vnd.restate.invocation.v6";
/// Two messages of Restate's service protocol. Each has a type, flags, a length, and a body in Protobuf.
const RESTATE_RESULT: &[u8] = &[
    0x04, 0x01, 0, 0, 0, 0, 0, 2, 0x72, 0, // `OutputCommand`, with an empty value
    0x00, 0x03, 0, 0, 0, 0, 0, 0, // `End`
];

static HANDLED: AtomicU64 = AtomicU64::new(0);

type BoxError = Box<dyn Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, address, handler_ms] = arguments.as_slice() else {
        return Err("usage: receiver ADDRESS HANDLER_MS".into());
    };
    let handler_time = Duration::from_millis(handler_ms.parse()?);

    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address.parse()?)?;
    let listener = socket.listen(LISTEN_BACKLOG)?;

    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, _) = accepted?;
                connections.spawn(serve(stream, handler_time));
            }
            // A broken connection means that a node has ended.
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve(stream: TcpStream, handler_time: Duration) -> Result<(), BoxError> {
    stream.set_nodelay(true)?;
    let service = service_fn(move |request| respond(request, handler_time));
    auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
}

async fn respond(
    request: Request<Incoming>,
    handler_time: Duration,
) -> Result<Response<Full<Bytes>>, BoxError> {
    let (head, mut body) = request.into_parts();
    let (content_type, content) = match (head.method, head.uri.path()) {
        (Method::GET, "/discover") => (RESTATE_MANIFEST_TYPE, RESTATE_MANIFEST.into()),
        (Method::POST, "/invoke/Sink/take") => {
            body.frame().await.transpose()?;
            handle(handler_time).await;
            // Restate ends its request only after the response. Dropping the body before that would reset the
            // stream.
            TokioExecutor::new().execute(body.collect());
            (RESTATE_RESULT_TYPE, RESTATE_RESULT.into())
        }
        (Method::POST, _) => {
            body.collect().await?;
            handle(handler_time).await;
            ("text/plain", Full::default())
        }
        _ => ("text/plain", HANDLED.load(Ordering::Relaxed).to_string().into()),
    };
    Ok(Response::builder().header(CONTENT_TYPE, content_type).body(content)?)
}

async fn handle(time: Duration) {
    // Even a sleep of zero waits for the timer's next tick.
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
    HANDLED.fetch_add(1, Ordering::Relaxed);
}
