//! Answers on the REST port until the node is up, so that a probe can tell a node that waits for others from
//! one that hangs.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::{CONNECTION, EXPECT};
use axum::response::{IntoResponse, Response};
use hub_core::error::code;
use hub_tls::Tls;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::problem::Problem;
use crate::server::{Acceptor, drain};
use crate::sse::{is_stream_request, retry_later_stream};

/// How long clients should wait before a retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long the last responses may take once the node is up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a connection may take to set up.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// What the node is waiting for, as text.
pub type WaitReason = watch::Receiver<Arc<str>>;

/// Answers until `stop`: `/livez` succeeds, and everything else fails with `reason`.
pub async fn serve_startup(
    listener: TcpListener,
    tls: Arc<Tls>,
    reason: WaitReason,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let router = Router::new().fallback(respond).with_state(reason);
    let left = stop.clone();
    let served = axum::serve(Acceptor::new(listener, tls, HANDSHAKE_TIMEOUT), router)
        .with_graceful_shutdown(stop.cancelled_owned());
    let late = async {
        left.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        served = served => served,
        () = late => Ok(()),
    }
}

async fn respond(State(reason): State<WaitReason>, request: Request) -> Response {
    let path = request.uri().path();
    let mut response = if path == "/livez" {
        "ok".into_response()
    } else if is_stream_request(request.method(), request.uri(), request.headers()) {
        retry_later_stream()
    } else {
        let reason = Arc::clone(&reason.borrow());
        Problem::new(code::NOT_READY, reason.to_string()).retry_after(RETRY_AFTER).render("", path)
    };
    if !request.headers().contains_key(EXPECT) {
        drain(request.into_body()).await;
    }
    // The next request should reach the node itself.
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_probe_tells_a_node_that_waits_from_one_that_hangs() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_said, reason) = watch::channel(Arc::from("waiting for 2 of 2 peers"));
        let stop = CancellationToken::new();
        let served = serve_startup(listener, Arc::default(), reason, stop.clone());
        let client = async {
            for (path, accept, status, text) in [
                ("/livez", "*/*", "200", "ok"),
                ("/readyz", "*/*", "503", "waiting for 2 of 2 peers"),
                ("/api/v1/x", "text/event-stream", "503", "HUB-1410"),
                ("/api/v1/services/watch", "text/event-stream", "200", "retry: 5000"),
            ] {
                let mut stream = TcpStream::connect(address).await.unwrap();
                let request = format!("GET {path} HTTP/1.1\r\nhost: hub\r\naccept: {accept}\r\n\r\n");
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut response = String::new();
                stream.read_to_string(&mut response).await.unwrap();
                assert!(
                    response.split(' ').nth(1) == Some(status) && response.contains(text),
                    "{path}: {response}"
                );
            }
            stop.cancel();
        };
        tokio::join!(served, client).0.unwrap();
    }

    #[tokio::test]
    async fn a_client_that_sends_much_gets_its_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_said, reason) = watch::channel(Arc::from("waiting"));
        let stop = CancellationToken::new();
        let served = serve_startup(listener, Arc::default(), reason, stop.clone());
        let client = async {
            let body = vec![b'x'; 16 << 20];
            let head = format!("POST /x HTTP/1.1\r\nhost: hub\r\ncontent-length: {}\r\n\r\n", body.len());
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.write_all(&body).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
            stop.cancel();
        };
        tokio::join!(served, client).0.unwrap();
    }
}
