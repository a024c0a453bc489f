//! HTTP/2 targets that end a connection, or refuse a stream, without processing the request.

use tokio_rustls::TlsAcceptor;

use super::certificates::SelfSigned;
use super::connections::{idle, read_headers, read_next_headers};
use super::*;

const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

fn frame(kind: u8, stream: u32, words: &[u32]) -> Vec<u8> {
    let mut frame = vec![0, 0, u8::try_from(words.len() * 4).unwrap(), kind, 0];
    frame.extend([stream].iter().chain(words).flat_map(|word| word.to_be_bytes()));
    frame
}

/// The first frames of a server that processes no stream after `last_stream`.
fn goaway(last_stream: u32, reason: h2::Reason) -> Vec<u8> {
    [frame(SETTINGS, 0, &[]), frame(GOAWAY, 0, &[last_stream, reason.into()])].concat()
}

fn refused_stream() -> Vec<u8> {
    [frame(SETTINGS, 0, &[]), frame(RST_STREAM, 1, &[h2::Reason::REFUSED_STREAM.into()])].concat()
}

struct Target {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    uri: Uri,
    client: Outbound,
}

impl Target {
    async fn new() -> Self {
        let self_signed = SelfSigned::new(|_| {});
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let uri = format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap();
        Self { listener, acceptor: self_signed.acceptor(&["h2"]), uri, client: self_signed.client() }
    }

    async fn accept(&self) -> tokio_rustls::server::TlsStream<TcpStream> {
        self.acceptor.accept(self.listener.accept().await.unwrap().0).await.unwrap()
    }

    /// Replies with `frames` to the first request of the next connection, and ends its side of that
    /// connection.
    async fn reject(&self, frames: &[u8]) -> tokio_rustls::server::TlsStream<TcpStream> {
        let mut stream = self.accept().await;
        read_headers(&mut stream).await;
        stream.write_all(frames).await.unwrap();
        stream.shutdown().await.unwrap();
        stream
    }

    /// Answers all requests of all further connections, and counts them.
    async fn serve(&self, processed: &Arc<AtomicUsize>) -> ! {
        let mut connections = JoinSet::new();
        loop {
            let stream = self.listener.accept().await.unwrap().0;
            let acceptor = self.acceptor.clone();
            let processed = Arc::clone(processed);
            connections.spawn(async move {
                // The client closes connections that it turns out not to need.
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let Ok(mut connection) = h2::server::handshake(stream).await else { return };
                while let Some(Ok((_, mut response))) = connection.accept().await {
                    processed.fetch_add(1, Ordering::SeqCst);
                    response.send_response(hyper::Response::new(()), true).unwrap();
                }
            });
        }
    }
}

/// Calls a target that rejects one connection with each of `replies`, and then works. Returns the result,
/// whether the request counts as sent, and how often it was processed.
async fn call_after(replies: &[Vec<u8>]) -> (Result<u16, TransportError>, bool, usize) {
    let target = Target::new().await;
    let processed = Arc::default();
    let mut rejected = Vec::new();
    let server = async {
        for frames in replies {
            rejected.push(target.reject(frames).await);
        }
        target.serve(&processed).await
    };
    let call = call(target.uri.clone(), LONG_TIMEOUT);
    let send_state = call.send_state.clone();
    let result = tokio::select! {
        result = target.client.call(call) => result,
        never = server => never,
    };
    assert_eq!(rejected.len(), replies.len(), "{result:?}");
    (result.map(|answer| answer.status), send_state.maybe_sent(), processed.load(Ordering::SeqCst))
}

#[tokio::test]
async fn a_request_that_several_connections_leave_unprocessed_is_delivered_once() {
    let orderly = goaway(0, h2::Reason::NO_ERROR);
    let replies = [orderly.clone(), refused_stream(), goaway(0, h2::Reason::INTERNAL_ERROR), orderly];
    assert_eq!(call_after(&replies).await, (Ok(200), true, 1));
}

#[tokio::test]
async fn a_target_that_never_processes_the_request_is_unreachable_and_has_received_nothing() {
    let replies = vec![goaway(0, h2::Reason::NO_ERROR); 5];
    assert_eq!(call_after(&replies).await, (Err(TransportError::Connect), false, 0));
}

#[tokio::test]
async fn a_request_that_goaway_accepts_may_have_arrived() {
    for reason in [h2::Reason::NO_ERROR, h2::Reason::INTERNAL_ERROR] {
        assert_eq!(
            call_after(&[goaway(1, reason)]).await,
            (Err(TransportError::Broken), true, 0),
            "{reason}"
        );
    }
}

#[tokio::test]
async fn requests_that_queue_on_a_new_connection_survive_its_goaway() {
    // A new connection opens 100 streams before it knows the target's limit. Further requests wait in its
    // queue.
    const OPENED: usize = 100;
    const QUEUED: usize = 10;
    let target = Target::new().await;
    let mut calls = JoinSet::new();
    let mut start = |count| {
        for _ in 0..count {
            let client = target.client.clone();
            let call = call(target.uri.clone(), LONG_TIMEOUT);
            calls.spawn(async move { client.call(call).await });
        }
    };
    start(1);
    let mut first = target.accept().await;
    read_headers(&mut first).await;
    start(OPENED - 1);
    for _ in 1..OPENED {
        read_next_headers(&mut first).await;
    }
    start(QUEUED);
    idle().await;
    first.write_all(&goaway(0, h2::Reason::NO_ERROR)).await.unwrap();
    first.flush().await.unwrap();
    let processed = Arc::default();
    let results = tokio::select! {
        results = calls.join_all() => results,
        never = target.serve(&processed) => never,
    };
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    assert_eq!(failures, []);
    assert_eq!(processed.load(Ordering::SeqCst), OPENED + QUEUED);
}
