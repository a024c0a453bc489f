//! The accept loop over real connections.

use std::sync::Arc;
use std::time::Duration;

use hub_api::{Server, ServerOptions, ShutdownNotice};
use hub_core::port::StoreError;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::harness::{Call, Harness, admin};

/// Longer than anything here takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

struct RunningServer {
    address: std::net::SocketAddr,
    stop: CancellationToken,
    abort: CancellationToken,
    leaving: ShutdownNotice,
    task: JoinHandle<()>,
    harness: Harness,
}

async fn serve(harness: Harness, change: impl FnOnce(&mut ServerOptions)) -> RunningServer {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut options = ServerOptions::default();
    change(&mut options);
    let tasks = TaskTracker::new();
    let clock = Arc::clone(&harness.fakes.clock);
    let server = Server::new(Arc::clone(&harness.hub), options, clock, tasks.clone());
    let leaving = harness.hub.shutdown();
    let stop = CancellationToken::new();
    let abort = CancellationToken::new();
    let task = tasks.spawn(server.run(vec![listener], stop.clone(), abort.clone()));
    RunningServer { address, stop, abort, leaving, task, harness }
}

async fn read_to_end(stream: &mut TcpStream) -> String {
    let mut text = Vec::new();
    let read = stream.read_to_end(&mut text);
    // A connection that is cut may end with a reset; what came before counts.
    let _cut = tokio::time::timeout(TIMEOUT, read).await.unwrap();
    String::from_utf8(text).unwrap()
}

/// Reads one answer with a body of known length.
async fn read_response(stream: &mut TcpStream) -> String {
    let mut text = Vec::new();
    loop {
        let mut byte = [0; 1];
        let count = tokio::time::timeout(TIMEOUT, stream.read(&mut byte)).await.unwrap().unwrap();
        assert_ne!(count, 0, "ended: {}", String::from_utf8_lossy(&text));
        text.push(byte[0]);
        let head = String::from_utf8_lossy(&text).to_lowercase();
        if let Some((head, body)) = head.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            if body.len() == length.parse::<usize>().unwrap() {
                return head.to_owned();
            }
        }
    }
}

const PROBE: &[u8] = b"GET /livez HTTP/1.1\r\nhost: hub\r\n\r\n";

#[tokio::test]
async fn a_connection_whose_header_is_late_is_closed() {
    let running =
        serve(Harness::new(), |options| options.header_timeout = Duration::from_millis(100).into()).await;
    let mut silent = TcpStream::connect(running.address).await.unwrap();
    assert_eq!(read_to_end(&mut silent).await, "");
    let mut slow = TcpStream::connect(running.address).await.unwrap();
    slow.write_all(b"GET /livez HTTP/1.1\r\nhost: h").await.unwrap();
    assert_eq!(read_to_end(&mut slow).await, "");
}

#[tokio::test]
async fn the_limit_for_a_later_header_begins_with_its_first_byte() {
    let running =
        serve(Harness::new(), |options| options.header_timeout = Duration::from_millis(100).into()).await;
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    for _ in 0..2 {
        stream.write_all(PROBE).await.unwrap();
        assert!(read_response(&mut stream).await.starts_with("http/1.1 200"));
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    stream.write_all(b"GET /livez HTTP/1.1\r\nhost: h").await.unwrap();
    assert_eq!(read_to_end(&mut stream).await, "");
}

#[tokio::test]
async fn an_idle_connection_is_closed_without_a_word() {
    let running = serve(Harness::new(), |options| options.idle_timeout = Duration::from_millis(100)).await;
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    stream.write_all(PROBE).await.unwrap();
    read_response(&mut stream).await;
    assert_eq!(read_to_end(&mut stream).await, "");
}

#[tokio::test]
async fn a_connection_is_closed_when_it_is_idle_after_a_long_request() {
    let harness = Harness::new();
    harness.register("a").await;
    let running = serve(harness, |options| options.idle_timeout = Duration::from_millis(100)).await;
    let mut stream = begin_watch(&running, "?index=1&wait=1", "application/json").await;
    read_response(&mut stream).await;
    assert_eq!(read_to_end(&mut stream).await, "");
}

#[tokio::test]
async fn malformed_and_oversized_headers_are_refused() {
    let running = serve(Harness::new(), |_| {}).await;
    let long = "y".repeat(200_000);
    for request in [format!("GET / HTTP/1.1\r\nx: {long}\r\n\r\n"), format!("GET /{long} HTTP/1.1\r\n\r\n")] {
        let mut stream = TcpStream::connect(running.address).await.unwrap();
        // The server may answer and close the connection before it has read everything.
        let _refused = stream.write_all(request.as_bytes()).await;
        let text = read_to_end(&mut stream).await;
        assert!(text.is_empty() || text.starts_with("HTTP/1.1 431 "), "{text}");
    }
    for (request, expected) in [
        ("NONSENSE\r\n\r\n", "HTTP/1.1 400 "),
        ("GET /livez HTTP/1.1\r\nconnection: close\r\n\r\n", "HUB-1002"),
    ] {
        let mut stream = TcpStream::connect(running.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let text = read_to_end(&mut stream).await;
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn connections_beyond_the_limit_wait() {
    let running = serve(Harness::new(), |options| options.max_connections = 1.into()).await;
    let mut first = TcpStream::connect(running.address).await.unwrap();
    first.write_all(PROBE).await.unwrap();
    read_response(&mut first).await;
    let mut second = TcpStream::connect(running.address).await.unwrap();
    second.write_all(PROBE).await.unwrap();
    let mut byte = [0; 1];
    let early = tokio::time::timeout(Duration::from_millis(200), second.read(&mut byte)).await;
    assert!(early.is_err(), "answered beyond the limit");
    drop(first);
    assert!(read_response(&mut second).await.starts_with("http/1.1 200"));
}

#[tokio::test]
async fn leaving_and_stopping() {
    let running = serve(Harness::new(), |_| {}).await;
    let mut idle = TcpStream::connect(running.address).await.unwrap();
    idle.write_all(PROBE).await.unwrap();
    assert!(!read_response(&mut idle).await.contains("connection: close"));
    running.leaving.announce();
    let mut told = TcpStream::connect(running.address).await.unwrap();
    told.write_all(PROBE).await.unwrap();
    assert!(read_response(&mut told).await.contains("connection: close"));
    assert_eq!(read_to_end(&mut told).await, "");
    running.stop.cancel();
    assert_eq!(read_to_end(&mut idle).await, "", "an idle connection is closed at once");
    tokio::time::timeout(TIMEOUT, running.task).await.unwrap().unwrap();
    assert!(TcpStream::connect(running.address).await.is_err());
}

/// A request that the store never answers.
async fn stuck(running: &RunningServer) -> TcpStream {
    *running.harness.fakes.store.stuck.lock() = true;
    let body = r#"{"sender_service":"a","target_service":"b","message_type":"t","content":1}"#;
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    let request = format!(
        "POST /api/v1/messages?allow_unregistered HTTP/1.1\r\nhost: hub\r\nauthorization: Bearer {}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        admin(),
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let reached = async {
        while running.harness.fakes.store.calls.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.unwrap();
    stream
}

#[tokio::test]
async fn requests_at_work_are_finished() {
    let running = serve(Harness::new(), |_| {}).await;
    let mut stream = stuck(&running).await;
    running.stop.cancel();
    let text = read_to_end(&mut stream).await;
    assert!(text.starts_with("HTTP/1.1 504 ") && text.contains("HUB-1402"), "{text}");
    tokio::time::timeout(TIMEOUT, running.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_client_that_has_said_all_gets_its_answer() {
    let running = serve(Harness::new(), |_| {}).await;
    let mut stream = stuck(&running).await;
    stream.shutdown().await.unwrap();
    let text = read_to_end(&mut stream).await;
    assert!(text.starts_with("HTTP/1.1 504 ") && text.contains("HUB-1402"), "{text}");
}

/// Sends a request and closes the sending side. The server runs on the same thread, so it finds both at once.
/// Returns everything up to the end of the connection.
async fn half_closed(running: &RunningServer, line: &str, rest: &str) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut stream = socket.connect(running.address).await.unwrap();
    // After this, the server waits for the socket, and one event tells it of the request and of the end.
    stream.write_all(PROBE).await.unwrap();
    read_response(&mut stream).await;
    let request = format!(
        "{line} HTTP/1.1\r\nhost: hub\r\nauthorization: Bearer {}\r\ncontent-type: application/json\r\n{rest}",
        admin()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    read_to_end(&mut stream).await
}

/// A server that closes no connection for taking too long.
async fn serve_without_timeouts() -> RunningServer {
    let hour = Duration::from_secs(3_600);
    let harness = Harness::with(|options| options.body_timeout = hour);
    serve(harness, |options| {
        options.header_timeout = hour.into();
        options.idle_timeout = hour;
    })
    .await
}

#[tokio::test]
async fn a_half_close_that_arrives_with_the_request_gets_the_response() {
    let running = serve_without_timeouts().await;
    let body = r#"{"sender_service":"a","target_service":"b","message_type":"t","content":1}"#;
    let (first, second) = body.split_at(16);
    for rest in [
        format!("content-length: {}\r\n\r\n{body}", body.len()),
        format!("expect: 100-continue\r\ncontent-length: {}\r\n\r\n{body}", body.len()),
        format!(
            "transfer-encoding: chunked\r\n\r\n10\r\n{first}\r\n{:x}\r\n{second}\r\n0\r\n\r\n",
            second.len()
        ),
    ] {
        let text = half_closed(&running, "POST /api/v1/messages?allow_unregistered", &rest).await;
        assert!(text.contains("HTTP/1.1 202 "), "{rest}: {text}");
    }
}

#[tokio::test]
async fn a_half_close_within_the_body_is_refused_at_once() {
    let running = serve_without_timeouts().await;
    for rest in ["content-length: 9\r\n\r\n{}", "transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n"] {
        let text = half_closed(&running, "POST /api/v1/messages", rest).await;
        assert!(text.starts_with("HTTP/1.1 400 ") && text.contains("broke off"), "{rest}: {text}");
    }
}

#[tokio::test]
async fn a_half_close_ends_a_watch_with_a_response() {
    let running = serve_without_timeouts().await;
    running.harness.register("a").await;
    let text = half_closed(&running, "GET /api/v1/services/watch?index=1&wait=60", "\r\n").await;
    assert!(text.starts_with("HTTP/1.1 200 ") && text.contains(r#""name":"a""#), "{text}");
    let text = half_closed(&running, "GET /api/v1/services/watch", "accept: text/event-stream\r\n\r\n").await;
    assert!(text.contains(r#""name":"a""#) && text.ends_with("0\r\n\r\n"), "{text}");
}

#[tokio::test]
async fn a_half_close_ends_the_wait_of_a_consumer_and_of_a_sender() {
    let running = serve(Harness::with_all_modes(|_| {}).await, |_| {}).await;
    let message = r#"{"sender_service":"shop","target_service":"stock","message_type":"t","content":1}"#;

    for (line, body, status) in [
        ("POST /api/v1/services/printer/receive", r#"{"wait_seconds":60}"#, "HTTP/1.1 200 "),
        ("POST /api/v1/messages?wait=60", message, "HTTP/1.1 202 "),
    ] {
        let text =
            half_closed(&running, line, &format!("content-length: {}\r\n\r\n{body}", body.len())).await;
        assert!(text.starts_with(status), "{text}");
    }
}

#[tokio::test]
async fn a_half_close_does_not_cut_a_response_that_exceeds_the_socket_buffers() {
    let running = serve_without_timeouts().await;
    let path = "x".repeat(700);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let instance =
            |number| json!({"id": format!("i{number}"), "url": format!("http://i{number}.test/{path}")});
        let body = json!({"name": name, "instances": (0..1_000).map(instance).collect::<Vec<_>>()});
        running.harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);
    }
    let text = half_closed(&running, "GET /api/v1/services", "\r\n").await;
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    assert!(head.contains(&format!("content-length: {}", body.len())), "{} bytes after {head}", body.len());
    assert!(body.len() > 5_000_000, "only {} bytes", body.len());
}

#[tokio::test]
async fn a_client_that_is_answered_early_can_finish_and_read() {
    let running = serve(Harness::new(), |_| {}).await;
    let token = format!("authorization: Bearer {}\r\n", admin());
    let json = format!("{token}content-type: application/json\r\n");
    for (path, headers, status) in [
        ("/api/v1/messages", "", 401),
        ("/api/v1/messages", &*token, 415),
        ("/api/v1/messages", &*json, 413),
        ("/api/v1/circuit-breakers/stock/reset", &*json, 413),
    ] {
        let size = 16 << 20;
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: hub\r\nconnection: close\r\n{headers}transfer-encoding: chunked\r\n\r\n\
             {size:x}\r\n"
        );
        let request = [head.as_bytes(), &vec![b'x'; size], b"\r\n0\r\n\r\n"].concat();
        let mut stream = TcpStream::connect(running.address).await.unwrap();
        stream.write_all(&request).await.unwrap();
        let text = read_to_end(&mut stream).await;
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {text}");
    }
}

#[tokio::test]
async fn what_takes_too_long_is_cut() {
    let hour = Duration::from_secs(3_600);
    let harness = Harness::with(|options| options.deadline = hour);
    let running = serve(harness, |options| options.drain_limit = Duration::from_millis(100).into()).await;
    let mut stream = stuck(&running).await;
    running.stop.cancel();
    assert_eq!(read_to_end(&mut stream).await, "");
    tokio::time::timeout(TIMEOUT, running.task).await.unwrap().unwrap();
    assert!(!running.abort.is_cancelled(), "only its own connections are cut");
    let harness = Harness::with(|options| options.deadline = hour);
    let running = serve(harness, |_| {}).await;
    let mut stream = stuck(&running).await;
    running.stop.cancel();
    running.abort.cancel();
    assert_eq!(read_to_end(&mut stream).await, "");
    tokio::time::timeout(TIMEOUT, running.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn http2_without_upgrade() {
    use hyper_util::rt::{TokioExecutor, TokioIo};
    let running =
        serve(Harness::new(), |options| options.header_timeout = Duration::from_millis(200).into()).await;
    *running.harness.fakes.store.fault.lock() = Some(|| StoreError::DiskLow);
    let stream = TcpStream::connect(running.address).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let tasks = TaskTracker::new();
    tasks.spawn(connection);
    for _ in 0..3 {
        let request = axum::http::Request::get("http://hub/livez").body(axum::body::Body::empty()).unwrap();
        let response = tokio::time::timeout(TIMEOUT, sender.send_request(request)).await.unwrap().unwrap();
        assert_eq!(response.status(), 200);
        // Longer than a header may take: between requests HTTP/2 has no header under way.
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

#[tokio::test]
async fn an_idle_http2_connection_is_closed() {
    use hyper_util::rt::{TokioExecutor, TokioIo};
    let running = serve(Harness::new(), |options| options.idle_timeout = Duration::from_millis(500)).await;
    let stream = TcpStream::connect(running.address).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let connection = TaskTracker::new().spawn(connection);
    let request = axum::http::Request::get("http://hub/livez").body(axum::body::Body::empty()).unwrap();
    let response = tokio::time::timeout(TIMEOUT, sender.send_request(request)).await.unwrap().unwrap();
    assert_eq!(response.status(), 200);
    // It may end with a reset.
    let _ended = tokio::time::timeout(TIMEOUT, connection).await.unwrap().unwrap();
}

/// Begins to watch, over HTTP/1.1.
async fn begin_watch(running: &RunningServer, query: &str, accept: &str) -> TcpStream {
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    let request = format!(
        "GET /api/v1/services/watch{query} HTTP/1.1\r\nhost: hub\r\naccept: {accept}\r\nauthorization: Bearer {}\r\n\r\n",
        admin()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn a_stream_outlives_the_idle_time_and_ends_with_the_server() {
    let harness = Harness::new();
    harness.register("a").await;
    let running = serve(harness, |options| options.idle_timeout = Duration::from_millis(50)).await;
    let mut stream = begin_watch(&running, "", "text/event-stream").await;
    let mut first = [0; 4096];
    let count = tokio::time::timeout(TIMEOUT, stream.read(&mut first)).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&first[..count]).starts_with("HTTP/1.1 200"));
    tokio::time::sleep(Duration::from_millis(300)).await;
    running.harness.register("later").await;
    running.stop.cancel();
    let rest = read_to_end(&mut stream).await;
    assert!(rest.contains("\"later\"") && rest.ends_with("0\r\n\r\n"), "{rest}");
    tokio::time::timeout(TIMEOUT, running.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_client_that_leaves_a_long_poll_frees_its_place() {
    let harness = Harness::with(|options| options.max_watches = 1);
    harness.register("a").await;
    let running = serve(harness, |_| {}).await;
    let first = begin_watch(&running, "?index=1&wait=60", "application/json").await;
    let full = async |wanted: &str| loop {
        let mut second = begin_watch(&running, "?index=1&wait=0", "application/json").await;
        if read_response(&mut second).await.starts_with(wanted) {
            return;
        }
    };
    tokio::time::timeout(TIMEOUT, full("http/1.1 503")).await.unwrap();
    drop(first);
    tokio::time::timeout(TIMEOUT, full("http/1.1 200")).await.unwrap();
}

#[tokio::test]
async fn a_watcher_that_reads_nothing_loses_its_place() {
    let harness = Harness::with(|options| options.max_watches = 1);
    let running = serve(harness, |options| options.write_timeout = Duration::from_millis(200)).await;
    let _silent = begin_watch(&running, "", "text/event-stream").await;
    let place = async |wanted: u16| {
        while running.harness.raw(Call::get("/api/v1/services/watch?wait=0").admin()).await.status != wanted {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, place(503)).await.unwrap();
    // Together, these lists are more than the system buffers for a connection.
    let path = "x".repeat(700);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let instance =
            |number| json!({"id": format!("i{number}"), "url": format!("http://i{number}.test/{path}")});
        let body = json!({"name": name, "instances": (0..1_000).map(instance).collect::<Vec<_>>()});
        running.harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tokio::time::timeout(TIMEOUT, place(200)).await.unwrap();
}
