//! Reused connections: for how long they are used, and what happens when they end.

use hyper::header::HeaderValue;
use tokio::sync::Notify;

use super::certificates::SelfSigned;
use super::*;
use crate::connections::Lifetimes;
use crate::connector::GuardedConnector;

/// Answers the first request on the first connection, and hangs up on the second one. After that, it either
/// responds on a new connection with `response`, or is gone.
async fn closing_server(response: Option<Vec<u8>>) -> (Uri, Arc<AtomicUsize>, JoinSet<()>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let requests = Arc::<AtomicUsize>::default();
    let mut tasks = JoinSet::new();
    let seen = Arc::clone(&requests);
    tasks.spawn(async move {
        let (mut first, _) = listener.accept().await.unwrap();
        assert!(read_request(&mut first).await);
        first.write_all(&ok(b"")).await.unwrap();
        let listener = Some(listener).zip(response);
        assert!(read_request(&mut first).await);
        drop(first);
        seen.store(2, Ordering::SeqCst);
        let Some((listener, response)) = listener else { return };
        let (second, _) = listener.accept().await.unwrap();
        serve(second, Behavior::Respond(response), seen).await;
    });
    (uri, requests, tasks)
}

#[tokio::test]
async fn a_used_connection_that_ends_without_an_answer_costs_no_attempt() {
    let (uri, requests, _server) = closing_server(Some(ok(b""))).await;
    let client = client();
    for _ in 0..2 {
        assert_eq!(
            client.call(call(uri.clone(), LONG_TIMEOUT)).await.map(|response| response.status),
            Ok(200)
        );
        idle().await;
    }
    assert_eq!(requests.load(Ordering::SeqCst), 3, "the second request was repeated once");
}

#[tokio::test]
async fn a_request_lost_on_a_reused_connection_counts_as_possibly_received() {
    let (uri, _requests, _server) = closing_server(None).await;
    let client = client();
    assert!(client.call(call(uri.clone(), LONG_TIMEOUT)).await.is_ok());
    idle().await;
    // Nobody accepts the new connection. That does not prove that the request never arrived.
    assert_eq!(client.call(call(uri, LONG_TIMEOUT)).await, Err(TransportError::Broken));
}

#[tokio::test]
async fn the_refusal_of_a_repeated_request_is_not_certain() {
    for (needs_certain_refusal, expected) in [(false, Ok(400)), (true, Err(TransportError::Broken))] {
        let refusal = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n".to_vec();
        let (uri, requests, _server) = closing_server(Some(refusal)).await;
        let client = client();
        assert!(client.call(call(uri.clone(), LONG_TIMEOUT)).await.is_ok());
        idle().await;

        let response = client.call(Call { needs_certain_refusal, ..call(uri, LONG_TIMEOUT) }).await;

        assert_eq!(requests.load(Ordering::SeqCst), 3, "the second request was repeated once");
        assert_eq!(response.map(|response| response.status), expected);
    }
}

/// Lets the connection return to the pool: a separate task does that.
pub(super) async fn idle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

pub(super) const LONG_LIFETIMES: Lifetimes = Lifetimes { max_age: LONG_TIMEOUT, keep_alive: LONG_TIMEOUT };

#[tokio::test]
async fn a_connection_that_is_too_old_gets_no_more_requests() {
    for (max_age, connections) in [(Duration::ZERO, 3), (Duration::from_secs(60), 1)] {
        let receiver = Receiver::start(Behavior::Respond(ok(b""))).await;
        let client = Options::default()
            .build_with_lifetimes(
                Lifetimes { max_age, ..LONG_LIFETIMES },
                with_loopback(),
                Arc::new(SystemResolver),
            )
            .unwrap();
        for _ in 0..3 {
            assert!(client.call(call(receiver.uri(), LONG_TIMEOUT)).await.is_ok());
            idle().await;
        }
        assert_eq!(receiver.connections.load(Ordering::SeqCst), connections, "{max_age:?}");
    }
}

#[tokio::test]
async fn at_the_limit_a_new_connection_closes_the_one_that_has_been_idle_longest() {
    let options = Options { max_connections: 2.into(), ..Options::default() };
    let lifetimes = Lifetimes { max_age: Duration::from_secs(3_600), ..LONG_LIFETIMES };
    let client = options.build_with_lifetimes(lifetimes, with_loopback(), Arc::new(SystemResolver)).unwrap();
    let start = || Receiver::start(Behavior::Respond(ok(b"")));
    let (busy, rare, new) = tokio::join!(start(), start(), start());

    for receiver in [&busy, &rare, &busy, &new, &busy, &rare] {
        assert!(client.call(call(receiver.uri(), LONG_TIMEOUT)).await.is_ok());
        idle().await;
    }

    assert_eq!(busy.connections.load(Ordering::SeqCst), 1);
    assert_eq!(rare.connections.load(Ordering::SeqCst), 2);
}

/// Reads HTTP/2 until a request has begun.
pub(super) async fn read_headers(stream: &mut (impl AsyncRead + Unpin)) {
    const PREFACE: usize = 24;
    stream.read_exact(&mut [0; PREFACE]).await.unwrap();
    read_next_headers(stream).await;
}

/// Reads HTTP/2 frames until another request has begun.
pub(super) async fn read_next_headers(stream: &mut (impl AsyncRead + Unpin)) {
    const HEADERS: u8 = 1;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let length = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        stream.read_exact(&mut vec![0; length]).await.unwrap();
        if head[3] == HEADERS {
            return;
        }
    }
}

#[tokio::test]
async fn a_connection_that_is_given_up_in_good_order_costs_no_attempt() {
    /// Settings, and `GOAWAY` without an error: no request was processed.
    const GOAWAY_FRAMES: [u8; 26] =
        [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let self_signed = SelfSigned::new(|_| {});
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let acceptor = self_signed.acceptor(&["h2"]);
    let uri = format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut first = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        read_headers(&mut first).await;
        first.write_all(&GOAWAY_FRAMES).await.unwrap();
        first.flush().await.unwrap();
        let second = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        let mut second = h2::server::handshake(second).await.unwrap();
        while let Some(Ok((request, mut response))) = second.accept().await {
            assert_eq!(request.headers()["idempotency-key"], "one");
            response.send_response(hyper::Response::new(()), true).unwrap();
        }
        drop(first);
    });
    let mut call = call(uri, LONG_TIMEOUT);
    call.headers.insert("idempotency-key", HeaderValue::from_static("one"));
    assert_eq!(self_signed.client().call(call).await.map(|response| response.status), Ok(200));
}

#[tokio::test]
async fn a_connection_that_has_died_in_silence_is_replaced() {
    let self_signed = SelfSigned::new(|_| {});
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let acceptor = self_signed.acceptor(&["h2"]);
    let uri: Uri = format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let dies = Arc::new(Notify::new());
    let mut server = JoinSet::new();
    let died = Arc::clone(&dies);
    server.spawn(async move {
        let mut kept = Vec::new();
        loop {
            let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            let mut connection = h2::server::handshake(stream).await.unwrap();
            let (_, mut response) = connection.accept().await.unwrap().unwrap();
            response.send_response(hyper::Response::new(()), true).unwrap();
            // `accept` also reads and writes. Afterwards nothing does, and the connection stays open.
            tokio::select! {
                _ = connection.accept() => {}
                () = died.notified() => {}
            }
            kept.push(connection);
        }
    });
    let client = self_signed
        .client_with_lifetimes(Lifetimes { keep_alive: Duration::from_millis(400), ..LONG_LIFETIMES });
    for _ in 0..2 {
        assert_eq!(
            client.call(call(uri.clone(), LONG_TIMEOUT)).await.map(|response| response.status),
            Ok(200)
        );
        dies.notify_one();
    }
}

/// Never answers, and counts how often it was asked.
#[derive(Default)]
struct HangingResolver(AtomicUsize);

#[async_trait]
impl Resolver for HangingResolver {
    async fn resolve(&self, _host: &str, _port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
        self.0.fetch_add(1, Ordering::SeqCst);
        std::future::pending().await
    }
}

#[tokio::test]
async fn a_name_server_that_does_not_answer_is_no_fault_of_the_target() {
    for (connect_timeout_ms, limit) in [(100, LONG_TIMEOUT), (60_000, Duration::from_millis(100))] {
        let options = Options { connect_timeout_ms, ..Options::default() };
        let client = options.build(with_loopback(), Arc::new(HangingResolver::default())).unwrap();
        let call = call("http://slow.example/".parse().unwrap(), limit);
        assert_eq!(client.call(call).await, Err(TransportError::Local));
    }
}

#[tokio::test]
async fn a_name_server_that_does_not_answer_is_asked_once_for_each_name() {
    let mute = Arc::new(HangingResolver::default());
    let options = Options { connect_timeout_ms: 20, ..Options::default() };
    let client = options.build(with_loopback(), mute.clone()).unwrap();
    for uri in
        ["http://slow.example/", "http://slow.example/", "http://other.example/", "http://slow.example/"]
    {
        assert_eq!(client.call(call(uri.parse().unwrap(), LONG_TIMEOUT)).await, Err(TransportError::Local));
    }
    assert_eq!(mute.0.load(Ordering::SeqCst), 2);
}

#[test]
fn only_addresses_that_may_be_called_share_the_time_to_connect() {
    let limit = Duration::from_secs(6);
    let guarded = GuardedConnector::new(
        Arc::new(SystemResolver),
        with_loopback(),
        Options::default().dialer,
        Proxies::default(),
        limit,
    );
    let refused = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 80));
    let [one, other] = [1, 2].map(|last| SocketAddr::from(([127, 0, 0, last], 80)));
    assert_eq!(guarded.permitted(vec![refused, one, refused]), (vec![one], limit));
    assert_eq!(guarded.permitted(vec![one, refused, other]), (vec![one, other], limit / 2));
    assert!(guarded.permitted(vec![refused]).0.is_empty());
}
