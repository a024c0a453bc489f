//! The connector against real sockets on loopback.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::delivery::TransportError;
use hub_core::registry::AddressPolicy;
use hyper::header::HeaderMap;
use hyper::{Method, Uri};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use hub_tls::{PemError, TrustError};

use super::*;

mod certificates;
mod connections;
mod goaway;
mod malformed_responses;

/// What a raw receiver does after it has read a request.
#[derive(Clone, Debug)]
enum Behavior {
    /// Writes these bytes and keeps the connection.
    Respond(Vec<u8>),
    /// Writes these bytes and closes the connection.
    RespondAndClose(Vec<u8>),
    /// Sends nothing.
    Silence,
}

struct Receiver {
    address: SocketAddr,
    connections: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl Receiver {
    async fn start(behavior: Behavior) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let connections = Arc::<AtomicUsize>::default();
        let requests = Arc::<AtomicUsize>::default();
        let mut tasks = JoinSet::new();
        let connected = Arc::clone(&connections);
        let asked = Arc::clone(&requests);
        tasks.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connected.fetch_add(1, Ordering::SeqCst);
                open.spawn(serve(stream, behavior.clone(), Arc::clone(&asked)));
            }
        });
        Self { address, connections, requests, _tasks: tasks }
    }

    fn uri(&self) -> Uri {
        format!("http://{}/messages", self.address).parse().unwrap()
    }
}

async fn serve(mut stream: TcpStream, behavior: Behavior, requests: Arc<AtomicUsize>) {
    while read_request(&mut stream).await {
        requests.fetch_add(1, Ordering::SeqCst);
        match &behavior {
            Behavior::Respond(bytes) => {
                if stream.write_all(bytes).await.is_err() {
                    return;
                }
            }
            Behavior::RespondAndClose(bytes) => {
                let _ = stream.write_all(bytes).await;
                return;
            }
            Behavior::Silence => std::future::pending().await,
        }
    }
}

/// Reads one request with a `content-length`. Returns false at the end of the connection.
async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> bool {
    let mut seen = Vec::new();
    loop {
        let mut chunk = [0; 4096];
        match stream.read(&mut chunk).await {
            Ok(0) | Err(_) => return false,
            Ok(count) => seen.extend_from_slice(&chunk[..count]),
        }
        let text = String::from_utf8_lossy(&seen).to_lowercase();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "))
            .map_or(0, |length| length.trim().parse::<usize>().unwrap());
        if body.len() >= length {
            return true;
        }
    }
}

fn ok(body: &[u8]) -> Vec<u8> {
    let mut response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len()).into_bytes();
    response.extend_from_slice(body);
    response
}

/// Allows only loopback.
fn with_loopback() -> Arc<AddressPolicy> {
    Arc::new(AddressPolicy { allowed: vec!["127.0.0.0/8".parse().unwrap()], ..AddressPolicy::default() })
}

/// Resolves every name to the same addresses, or not at all.
struct FixedResolver(Option<Vec<IpAddr>>);

#[async_trait]
impl Resolver for FixedResolver {
    async fn resolve(&self, _host: &str, port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
        match &self.0 {
            Some(addresses) if addresses.is_empty() => Err(ResolveError::NotFound),
            Some(addresses) => Ok(addresses.iter().map(|ip| SocketAddr::new(*ip, port)).collect()),
            None => Err(ResolveError::Unavailable(Arc::new(std::io::Error::other("down")))),
        }
    }
}

fn client() -> Outbound {
    Options::default().build(with_loopback(), Arc::new(SystemResolver)).unwrap()
}

fn call(uri: Uri, timeout: Duration) -> Call {
    Call {
        method: Method::POST,
        uri,
        headers: HeaderMap::new(),
        body: Bytes::from_static(b"{}"),
        timeout,
        body_limit: MAX_KEPT_BODY,
        needs_certain_refusal: false,
        send_state: SendState::default(),
    }
}

const LONG_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn reuses_connections_for_calls_one_after_the_other() {
    let receiver = Receiver::start(Behavior::Respond(ok(b"fine"))).await;
    let client = client();
    for _ in 0..20 {
        let response = client.call(call(receiver.uri(), LONG_TIMEOUT)).await.unwrap();
        assert_eq!((response.status, &*response.body), (200, b"fine".as_slice()));
    }
    // A separate task returns a connection to the pool, so a call may occasionally overtake it.
    assert!(receiver.connections.load(Ordering::SeqCst) <= 5);
    assert_eq!(receiver.requests.load(Ordering::SeqCst), 20);
}

#[tokio::test]
async fn does_not_follow_redirects() {
    let elsewhere = Receiver::start(Behavior::Respond(ok(b""))).await;
    let redirect = format!(
        "HTTP/1.1 307 Temporary Redirect\r\nlocation: {}\r\ncontent-length: 0\r\n\r\n",
        elsewhere.uri()
    );
    let receiver = Receiver::start(Behavior::Respond(redirect.into_bytes())).await;
    let response = client().call(call(receiver.uri(), LONG_TIMEOUT)).await.unwrap();
    assert_eq!(response.status, 307);
    assert_eq!(elsewhere.connections.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn keeps_a_kib_of_a_long_answer_and_gives_the_connection_up() {
    let receiver = Receiver::start(Behavior::Respond(ok(&vec![b'x'; 8 << 20]))).await;
    let client = client();
    for connections in 1..=2 {
        let response = client.call(call(receiver.uri(), LONG_TIMEOUT)).await.unwrap();
        assert_eq!((response.status, response.body.len()), (200, 1024));
        assert_eq!(receiver.connections.load(Ordering::SeqCst), connections);
    }
}

#[tokio::test]
async fn hears_a_long_answer_whole_and_says_when_it_is_not() {
    let head = "HTTP/1.1 200 OK\r\ncontent-type: text/x\r\ncontent-length: 9\r\n\r\nhalf".to_owned();
    let whole = Behavior::Respond(ok(&vec![b'x'; MAX_DRAINED_BODY]));
    for (behavior, body_limit, body, body_end) in [
        (whole.clone(), MAX_DRAINED_BODY, MAX_DRAINED_BODY, BodyEnd::Complete),
        (whole, MAX_KEPT_BODY, MAX_KEPT_BODY, BodyEnd::Truncated),
        (
            Behavior::Respond(ok(&vec![b'x'; MAX_DRAINED_BODY + 1])),
            MAX_DRAINED_BODY,
            MAX_DRAINED_BODY,
            BodyEnd::Truncated,
        ),
        (
            Behavior::RespondAndClose(head.clone().into()),
            MAX_DRAINED_BODY,
            4,
            BodyEnd::Failed(TransportError::Broken),
        ),
        (Behavior::Respond(head.into()), MAX_DRAINED_BODY, 4, BodyEnd::Failed(TransportError::Timeout)),
    ] {
        let receiver = Receiver::start(behavior).await;
        let is_late = body_end == BodyEnd::Failed(TransportError::Timeout);
        let limit = if is_late { Duration::from_millis(300) } else { LONG_TIMEOUT };
        let full_response =
            client().call_with_body(Call { body_limit, ..call(receiver.uri(), limit) }).await.unwrap();
        assert_eq!(
            (full_response.response.status, full_response.response.body.len(), full_response.body_end),
            (200, body, body_end)
        );
        assert_eq!(full_response.content_type.is_some(), body < MAX_KEPT_BODY);
    }
}

#[tokio::test]
async fn hands_retry_after_on() {
    let busy = b"HTTP/1.1 429 Too Many Requests\r\nretry-after: 7\r\ncontent-length: 0\r\n\r\n".to_vec();
    let receiver = Receiver::start(Behavior::Respond(busy)).await;
    let response = client().call(call(receiver.uri(), LONG_TIMEOUT)).await.unwrap();
    assert_eq!((response.status, response.retry_after.as_deref()), (429, Some("7")));
}

#[tokio::test]
async fn a_new_connection_that_ends_without_an_answer_is_not_replaced() {
    for cut in ["", "HTTP/1.1 200 O"] {
        let receiver = Receiver::start(Behavior::RespondAndClose(cut.as_bytes().to_vec())).await;
        let call = call(receiver.uri(), LONG_TIMEOUT);
        let send_state = call.send_state.clone();
        assert_eq!(client().call(call).await, Err(TransportError::Broken), "{cut:?}");
        assert!(send_state.maybe_sent());
        assert_eq!(receiver.requests.load(Ordering::SeqCst), 1, "it was sent once");
    }
}

#[tokio::test]
async fn a_refused_connection_means_that_nothing_left() {
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap().local_addr().unwrap();
    let call = call(format!("http://{free}/").parse().unwrap(), LONG_TIMEOUT);
    let send_state = call.send_state.clone();
    assert_eq!(client().call(call).await, Err(TransportError::Connect));
    assert!(!send_state.maybe_sent());
}

#[tokio::test]
async fn a_request_that_was_reported_as_unsent_is_never_sent() {
    let receiver = Receiver::start(Behavior::Respond(ok(b""))).await;
    let client = client();
    let call = call(receiver.uri(), LONG_TIMEOUT);
    assert!(!call.send_state.maybe_sent());
    let send_state = call.send_state.clone();
    assert_eq!(client.call(call).await, Err(TransportError::Connect));
    assert!(!send_state.maybe_sent());
    // If the first request had left, the receiver would have counted two by now.
    assert!(client.call(self::call(receiver.uri(), LONG_TIMEOUT)).await.is_ok());
    assert_eq!(receiver.requests.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn silence_is_a_timeout_after_the_request_left() {
    let receiver = Receiver::start(Behavior::Silence).await;
    let call = call(receiver.uri(), Duration::from_millis(300));
    let send_state = call.send_state.clone();
    assert_eq!(client().call(call).await, Err(TransportError::Timeout));
    assert!(send_state.maybe_sent());
}

#[tokio::test]
async fn a_tls_handshake_with_a_plain_server_fails_as_tls() {
    let receiver = Receiver::start(Behavior::Respond(ok(b""))).await;
    let mut tasks = JoinSet::new();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        std::future::pending::<()>().await;
    });
    let call = call(format!("https://{address}/").parse().unwrap(), LONG_TIMEOUT);
    let send_state = call.send_state.clone();
    assert_eq!(client().call(call).await, Err(TransportError::Tls));
    assert!(!send_state.maybe_sent());
    drop(receiver);
}

#[tokio::test]
async fn a_handshake_that_never_ends_is_a_connect_timeout() {
    let receiver = Receiver::start(Behavior::Silence).await;
    let options = Options { connect_timeout_ms: 200, ..Options::default() };
    let client = options.build(with_loopback(), Arc::new(SystemResolver)).unwrap();
    let call = call(format!("https://{}/", receiver.address).parse().unwrap(), LONG_TIMEOUT);
    assert_eq!(client.call(call).await, Err(TransportError::ConnectTimeout));
}

/// Permits everything or nothing, and can be switched at any time.
#[derive(Default)]
struct SwitchableGuard(AtomicBool);

impl Guard for SwitchableGuard {
    fn permits(&self, _address: SocketAddr) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test]
async fn a_renewed_client_uses_no_connection_of_before() {
    let receiver = Receiver::start(Behavior::Respond(ok(b""))).await;
    let guard = Arc::new(SwitchableGuard(AtomicBool::new(true)));
    let client = Options::default().build(guard.clone(), Arc::new(SystemResolver)).unwrap();
    let clone = client.clone();
    assert_eq!(clone.call(call(receiver.uri(), LONG_TIMEOUT)).await.map(|response| response.status), Ok(200));
    guard.0.store(false, Ordering::SeqCst);
    client.reconnect(5_000);
    assert_eq!(clone.call(call(receiver.uri(), LONG_TIMEOUT)).await, Err(TransportError::Blocked));
    guard.0.store(true, Ordering::SeqCst);
    assert_eq!(clone.call(call(receiver.uri(), LONG_TIMEOUT)).await.map(|response| response.status), Ok(200));
    assert_eq!(receiver.connections.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn the_hubs_own_ports_are_refused() {
    let receiver = Receiver::start(Behavior::Respond(ok(b""))).await;
    let mut policy = AddressPolicy::clone(&with_loopback());
    policy.hub_ports.push(receiver.address.port());
    let client = Options::default().build(Arc::new(policy), Arc::new(SystemResolver)).unwrap();
    assert_eq!(client.call(call(receiver.uri(), LONG_TIMEOUT)).await, Err(TransportError::Blocked));
}

#[tokio::test]
async fn the_guard_is_asked_about_literals_and_about_what_names_resolve_to() {
    let receiver = Receiver::start(Behavior::Respond(ok(b""))).await;
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    let other = IpAddr::from([127, 0, 0, 9]);
    let mapped = IpAddr::from(Ipv4Addr::LOCALHOST.to_ipv6_mapped());
    for (host, found) in [
        ("127.0.0.1", vec![]),
        ("[::ffff:127.0.0.1]", vec![]),
        ("127.0.0.9", vec![]),
        ("harmless.example", vec![loopback]),
        ("harmless.example", vec![mapped]),
        ("harmless.example", vec![other]),
        ("harmless.example", vec![other, loopback]),
    ] {
        let client = Options::default()
            .build(Arc::new(AddressPolicy::default()), Arc::new(FixedResolver(Some(found))))
            .unwrap();
        let uri = format!("http://{host}:{}/", receiver.address.port()).parse().unwrap();
        let call = call(uri, LONG_TIMEOUT);
        let send_state = call.send_state.clone();
        assert_eq!(client.call(call).await, Err(TransportError::Blocked), "{host}");
        assert!(!send_state.maybe_sent());
    }
    assert_eq!(receiver.connections.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_permitted_address_of_a_name_is_used_when_another_is_refused() {
    let receiver = Receiver::start(Behavior::Respond(ok(b""))).await;
    let refused = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    let found = vec![refused, IpAddr::from(Ipv4Addr::LOCALHOST)];
    let client = Options::default().build(with_loopback(), Arc::new(FixedResolver(Some(found)))).unwrap();
    let uri = format!("http://both.example:{}/", receiver.address.port()).parse().unwrap();
    assert_eq!(client.call(call(uri, LONG_TIMEOUT)).await.map(|response| response.status), Ok(200));
}

#[tokio::test]
async fn names_that_do_not_resolve_and_name_servers_that_do_not_answer_differ() {
    for (resolver, expected) in [
        (FixedResolver(Some(vec![])), TransportError::NameNotFound),
        (FixedResolver(None), TransportError::Local),
    ] {
        let client = Options::default().build(with_loopback(), Arc::new(resolver)).unwrap();
        let call = call("http://nobody.example/".parse().unwrap(), LONG_TIMEOUT);
        assert_eq!(client.call(call).await, Err(expected));
    }
}

#[tokio::test]
async fn a_file_of_authorities_without_any_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let build = |name: &str, text: &str| {
        let file = folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        Options { ca_file: Some(file), ..Options::default() }.build(with_loopback(), Arc::new(SystemResolver))
    };
    assert!(matches!(
        build("empty.pem", "no certificate here"),
        Err(BuildError::Authorities(TrustError::Pem(PemError::NoCertificate)))
    ));
    let broken = "-----BEGIN CERTIFICATE-----\nnonsense!\n-----END CERTIFICATE-----\n";
    assert!(matches!(
        build("broken.pem", broken),
        Err(BuildError::Authorities(TrustError::Pem(PemError::Damaged(_))))
    ));
}

#[tokio::test]
async fn the_status_of_a_proxy_tells_a_dead_target_from_a_refusal() {
    let target = Receiver::start(Behavior::Silence).await;
    for (status, expected) in [
        ("403 Forbidden", TransportError::ProxyRefused),
        ("407 Login", TransportError::ProxyRefused),
        ("503 Unavailable", TransportError::Connect),
        ("504 Timeout", TransportError::ConnectTimeout),
        ("nonsense", TransportError::ProxyUnreachable),
    ] {
        let proxy = Receiver::start(Behavior::Respond(format!("HTTP/1.1 {status}\r\n\r\nwhy").into())).await;
        let proxies = Proxies::new(Some(&proxy.address.to_string()), None, &[]);
        let client =
            Options { proxies, ..Options::default() }.build(with_loopback(), Arc::new(SystemResolver));
        assert_eq!(client.unwrap().call(call(target.uri(), LONG_TIMEOUT)).await, Err(expected), "{status}");
    }
    assert_eq!(target.connections.load(Ordering::SeqCst), 0);
}
