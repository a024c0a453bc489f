//! Responses that real servers give on a bad day, and how each caller in the hub interprets them.

use hub_core::delivery::{AttemptResult, RetryPolicy, TargetResponse};
use hub_core::time::Timestamp;
use hub_core::transaction::{BranchState, CallResult as Word, PrepareResult, Vote};
use hyper::header::HeaderValue;

use super::certificates::SelfSigned;
use super::connections::{LONG_LIFETIMES, idle, read_headers};
use super::*;
use crate::connections::Lifetimes;
use crate::participant;

/// What the server does after its response.
#[derive(Clone, Copy, Debug)]
enum AfterResponse {
    Stay,
    Close,
    /// Ends the connection with a reset, which discards whatever is under way.
    Reset,
}

use AfterResponse::{Close, Reset, Stay};

/// The part of the hub that calls.
#[derive(Clone, Copy, Debug)]
enum Caller {
    Delivery,
    HealthCheck,
    Participant,
    HeldMessage,
}

impl Caller {
    const ALL: [Self; 4] = [Self::Delivery, Self::HealthCheck, Self::Participant, Self::HeldMessage];

    /// The body of a good response to this caller.
    const fn body(self) -> &'static str {
        match self {
            Self::Delivery | Self::HealthCheck => "fine",
            Self::Participant => r#"{"state":"prepared"}"#,
            Self::HeldMessage => r#"{"state":"committed"}"#,
        }
    }

    /// Makes a call, and returns how the caller interprets the response.
    async fn interpret(self, client: &Outbound, uri: Uri, limit: Duration) -> &'static str {
        let call = match self {
            Self::Delivery | Self::Participant => call(uri, limit),
            Self::HealthCheck | Self::HeldMessage => {
                Call { method: Method::GET, body: Bytes::new(), ..call(uri, limit) }
            }
        };
        match self {
            Self::Delivery => {
                let response = match client.call(call).await {
                    Ok(response) => TargetResponse::Http { status: response.status, retry_after: None },
                    Err(error) => TargetResponse::Failed(error),
                };
                let policy = RetryPolicy::default();
                AttemptResult::from_response(&response, &policy, 0, 1, Timestamp::EPOCH, |_| 0)
                    .attempt
                    .into_str()
            }
            Self::HealthCheck => match client.call(call).await {
                Ok(CallResponse { status: 200..=299, .. }) => "passing",
                _ => "critical",
            },
            Self::Participant => {
                let call = Call { body_limit: MAX_DRAINED_BODY, ..call };
                match participant::parse_response(&client.call_with_body(call).await).to_prepare(true) {
                    PrepareResult::Voted(Vote::Prepared | Vote::ReadOnly) => "yes",
                    PrepareResult::Voted(Vote::No { .. }) => "no",
                    PrepareResult::Working | PrepareResult::Unknown => "ask again",
                }
            }
            Self::HeldMessage => {
                let call = Call { body_limit: MAX_DRAINED_BODY, ..call };
                match participant::parse_response(&client.call_with_body(call).await) {
                    Word::Response { status: 200..=299, state: Some(BranchState::Committed), .. } => {
                        "released"
                    }
                    _ => "held",
                }
            }
        }
    }
}

/// Answers every request with `answer`, in which `{body}` and `{length}` stand for those of a good response.
async fn serve(caller: Caller, response: &str, then: AfterResponse) -> (Uri, JoinSet<()>) {
    let body = caller.body();
    let response = response.replace("{body}", body).replace("{length}", &body.len().to_string());
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut kept = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            if !read_request(&mut stream).await {
                continue;
            }
            // A client that has read enough hangs up.
            let _ = stream.write_all(response.as_bytes()).await;
            match then {
                Stay => kept.push(stream),
                Close => {}
                Reset => stream.set_zero_linger().unwrap(),
            }
        }
    });
    (uri, tasks)
}

type Outcomes = [&'static str; 4];

const ALL_OK: Outcomes = ["delivered", "passing", "yes", "released"];
/// The status is enough for callers that need nothing else.
const STATUS_ONLY: Outcomes = ["delivered", "passing", "no", "held"];
const ALL_FAILED: Outcomes = ["no_answer", "critical", "ask again", "held"];

fn rows() -> Vec<(&'static str, String, AfterResponse, Outcomes)> {
    const HEAD: &str = "HTTP/1.1 200 OK\r\n";
    const END: &str = "content-length: {length}\r\n\r\n{body}";
    let line = |odd: &str| format!("{HEAD}{odd}\r\n{END}");
    let many = |count: usize| (0..count).map(|number| format!("x-{number}: 1\r\n")).collect::<String>();
    let with = |text: &str| format!("{HEAD}{text}");
    vec![
        // The body.
        ("cut", with("content-length: 99\r\n\r\n{body}"), Close, STATUS_ONLY),
        ("reset inside", with("content-length: 99\r\n\r\n{body}"), Reset, STATUS_ONLY),
        ("without an end", with("content-length: 99\r\n\r\n{body}"), Stay, STATUS_ONLY),
        ("chunks without an end", with("transfer-encoding: chunked\r\n\r\n4\r\nfine\r\n"), Stay, STATUS_ONLY),
        ("chunks cut", with("transfer-encoding: chunked\r\n\r\n4\r\nfi"), Close, STATUS_ONLY),
        ("a chunk without a size", with("transfer-encoding: chunked\r\n\r\nfine"), Stay, STATUS_ONLY),
        (
            "very long",
            with(&format!("content-length: 999999\r\n\r\n{}", "x".repeat(999_999))),
            Stay,
            STATUS_ONLY,
        ),
        ("up to the end of the connection", with("\r\n{body}"), Close, ALL_OK),
        ("longer than it says", line("x: 1") + "and more", Stay, ALL_OK),
        ("a second answer", line("x: 1") + "HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n", Stay, ALL_OK),
        ("an encoding that it has not", line("content-encoding: gzip"), Stay, ALL_OK),
        ("a transfer that nobody knows", with("transfer-encoding: magic\r\n\r\n{body}"), Close, ALL_OK),
        (
            "where there is none",
            "HTTP/1.1 204 No\r\ncontent-length: 4\r\n\r\nfine".to_owned(),
            Stay,
            ["delivered", "passing", "yes", "held"],
        ),
        // Its length.
        ("no number", with("content-length: four\r\n\r\n{body}"), Stay, STATUS_ONLY),
        ("negative", with("content-length: -1\r\n\r\n{body}"), Stay, STATUS_ONLY),
        ("two lengths", with("content-length: 1\r\ncontent-length: 2\r\n\r\n{body}"), Stay, STATUS_ONLY),
        ("the same twice", line("content-length: {length}"), Stay, ALL_OK),
        (
            "chunks in HTTP/1.0",
            "HTTP/1.0 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n".to_owned(),
            Close,
            STATUS_ONLY,
        ),
        // Header lines.
        ("a space before the colon", line("x-space : 1"), Stay, ALL_OK),
        ("a control byte", line("set-cookie: a=\u{1}"), Stay, ALL_OK),
        ("folded", line("x-folded: a\r\n b"), Stay, ALL_OK),
        ("no colon", line("what is this"), Stay, ALL_OK),
        ("no name", line(": 1"), Stay, ALL_OK),
        ("not ASCII", line("x-name: Zoë"), Stay, ALL_OK),
        ("three hundred", format!("{HEAD}{}{END}", many(300)), Stay, ALL_OK),
        ("one of 100 KiB", line(&format!("x-long: {}", "x".repeat(100 << 10))), Stay, ALL_OK),
        ("no carriage returns", line("x: 1").replace("\r\n", "\n"), Stay, ALL_OK),
        // The status line.
        ("no reason", format!("HTTP/1.1 200\r\n{END}"), Stay, ALL_OK),
        ("HTTP/1.0", format!("HTTP/1.0 200 OK\r\n{END}"), Close, ALL_OK),
        (
            "a hint first",
            format!("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n{}", line("x: 1")),
            Stay,
            ALL_OK,
        ),
        ("an invitation first", format!("HTTP/1.1 100 Continue\r\n\r\n{}", line("x: 1")), Stay, ALL_OK),
        (
            "elsewhere",
            format!("HTTP/1.1 302 Found\r\nlocation: /login\r\n{END}"),
            Stay,
            ["failed", "critical", "no", "held"],
        ),
        (
            "another protocol",
            "HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\n\r\n".to_owned(),
            Stay,
            ["failed", "critical", "no", "held"],
        ),
        // No answer.
        ("silence", String::new(), Stay, ALL_FAILED),
        ("hangs up", String::new(), Close, ALL_FAILED),
        ("resets", String::new(), Reset, ALL_FAILED),
        ("half a status line", "HTTP/1.1 20".to_owned(), Close, ALL_FAILED),
        ("half a head", with("x: 1\r\n"), Close, ALL_FAILED),
        ("half a head, and silence", with("x: 1\r\n"), Stay, ALL_FAILED),
        ("no HTTP", "220 mail.example ESMTP\r\n".to_owned(), Stay, ALL_FAILED),
    ]
}

#[tokio::test]
async fn every_caller_makes_the_best_of_an_odd_answer() {
    let client = client();
    let rows = rows();
    let played = rows.iter().flat_map(|(name, response, then, words)| {
        let client = &client;
        Caller::ALL.into_iter().zip(words).map(move |(caller, expected)| async move {
            let (uri, _server) = serve(caller, response, *then).await;
            // Only answers that never end wait this long.
            let found = caller.interpret(client, uri, Duration::from_secs(3)).await;
            (found != *expected).then(|| format!("{name}: {caller:?} is {found}, not {expected}"))
        })
    });
    let wrong: Vec<String> = futures::future::join_all(played).await.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(rows.len() >= 30);
}

/// The response 200 in HTTP/2, with one header and without a body.
fn http2_response(name: &str, value: &str) -> Vec<u8> {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    // `:status: 200`, and the mark of a header that is written out.
    let mut headers = vec![0x88, 0];
    for text in [name, value] {
        headers.push(u8::try_from(text.len()).unwrap());
        headers.extend(text.as_bytes());
    }
    let mut response = SETTINGS.to_vec();
    // Its length, `HEADERS`, the flags for the end of headers and answer, and the number of the request.
    response.extend([0, 0, u8::try_from(headers.len()).unwrap(), 1, 5, 0, 0, 0, 1]);
    response.extend(headers);
    response
}

#[tokio::test]
async fn an_answer_that_http2_does_not_allow_is_asked_for_again_over_http1() {
    for (name, value) in [("X-Odd", "1"), ("x-odd", "\u{1}"), ("connection", "close")] {
        let self_signed = SelfSigned::new(|_| {});
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let acceptor = self_signed.acceptor(&["h2", "http/1.1"]);
        let uri = format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let mut server = JoinSet::new();
        server.spawn(async move {
            let mut first = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            read_headers(&mut first).await;
            first.write_all(&http2_response(name, value)).await.unwrap();
            first.flush().await.unwrap();
            let mut second = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            let mut head = [0; 4096];
            let length = second.read(&mut head).await.unwrap();
            let head = String::from_utf8_lossy(&head[..length]);
            assert!(head.contains("HTTP/1.1\r\n") && head.contains("idempotency-key: one\r\n"), "{head}");
            second.write_all(&ok(b"")).await.unwrap();
            second.flush().await.unwrap();
            std::future::pending::<()>().await;
        });
        let mut call = Call { method: Method::GET, body: Bytes::new(), ..call(uri, LONG_TIMEOUT) };
        call.headers.insert("idempotency-key", HeaderValue::from_static("one"));
        assert_eq!(
            self_signed.client().call(call).await.map(|response| response.status),
            Ok(200),
            "{name}: {value:?}"
        );
    }
}

#[tokio::test]
async fn a_message_whose_http2_answer_cannot_be_read_is_left_to_the_next_attempt() {
    let self_signed = SelfSigned::new(|_| {});
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let acceptor = self_signed.acceptor(&["h2", "http/1.1"]);
    let uri: Uri = format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut first = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        read_headers(&mut first).await;
        first.write_all(&http2_response("X-Odd", "1")).await.unwrap();
        first.flush().await.unwrap();
        // All further requests have to share this connection.
        let mut second = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        while read_request(&mut second).await {
            second.write_all(&ok(b"")).await.unwrap();
            second.flush().await.unwrap();
        }
    });
    let client = self_signed
        .client_with_lifetimes(Lifetimes { max_age: Duration::from_secs(3_600), ..LONG_LIFETIMES });
    assert_eq!(client.call(call(uri.clone(), LONG_TIMEOUT)).await, Err(TransportError::Broken));
    for _ in 0..3 {
        assert_eq!(
            client.call(call(uri.clone(), LONG_TIMEOUT)).await.map(|response| response.status),
            Ok(200)
        );
        idle().await;
    }
}

#[tokio::test]
async fn an_answer_that_comes_before_the_request_has_left_counts() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let mut server = JoinSet::new();
    server.spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut start = [0; 64];
        stream.read_exact(&mut start).await.unwrap();
        stream.write_all(b"HTTP/1.1 413 Too Large\r\nconnection: close\r\n\r\n").await.unwrap();
        // The unread rest of the request makes the connection reset.
    });
    let long = Call { body: vec![b'x'; 16 << 20].into(), ..call(uri, LONG_TIMEOUT) };
    assert_eq!(client().call(long).await.map(|response| response.status), Ok(413));
}
