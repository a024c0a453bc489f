//! All instances of a service but one fail, each way that a server can: the one that works gets the messages,
//! and all arrive.

use std::sync::atomic::AtomicUsize;

use futures::future::join_all;
use hub_core::message::AttemptOutcome;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;
use crate::testing::fake_network::{Listener, refusing_url};

/// What a server does after its response.
#[derive(Clone, Copy, Debug)]
enum AfterResponse {
    Stay,
    Close,
    /// Ends the connection with a reset.
    Reset,
}

/// Every way that fails, of those in the table of malformed responses, and the plain ones.
const FAILURE_MODES: [(&str, &str, AfterResponse); 17] = [
    ("elsewhere", "HTTP/1.1 302 Found\r\nlocation: /login\r\ncontent-length: 0\r\n\r\n", AfterResponse::Stay),
    ("another protocol", "HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\n\r\n", AfterResponse::Stay),
    ("silence", "", AfterResponse::Stay),
    ("hangs up", "", AfterResponse::Close),
    ("resets", "", AfterResponse::Reset),
    ("half a status line", "HTTP/1.1 20", AfterResponse::Close),
    ("half a head", "HTTP/1.1 200 OK\r\nx: 1\r\n", AfterResponse::Close),
    ("half a head, and silence", "HTTP/1.1 200 OK\r\nx: 1\r\n", AfterResponse::Stay),
    ("no HTTP", "220 mail.example ESMTP\r\n", AfterResponse::Stay),
    ("no such path", "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n", AfterResponse::Stay),
    ("wrong key", "HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n", AfterResponse::Stay),
    (
        "too slow for itself",
        "HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\n\r\n",
        AfterResponse::Close,
    ),
    ("busy", "HTTP/1.1 429 Too Many Requests\r\ncontent-length: 0\r\n\r\n", AfterResponse::Stay),
    ("busy for long", "HTTP/1.1 503 No\r\nretry-after: 60\r\ncontent-length: 0\r\n\r\n", AfterResponse::Stay),
    ("fails", "HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n", AfterResponse::Stay),
    (
        "a proxy without a server",
        "HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n",
        AfterResponse::Stay,
    ),
    ("refuses", "", AfterResponse::Close),
];

/// Longer than the messages take to be sent: silence is noticed before it is an error.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Messages until the node should know, and those that are counted.
const MESSAGES: (usize, usize) = (150, 100);
/// Between two messages.
const SEND_INTERVAL: Duration = Duration::from_millis(10);

/// Reads one request with a `content-length`; false at the end of the connection.
async fn read_request(stream: &mut DuplexStream) -> bool {
    let mut seen = Vec::new();
    loop {
        match stream.read_buf(&mut seen).await {
            Ok(0) | Err(_) => return false,
            Ok(_) => {}
        }
        let text = String::from_utf8_lossy(&seen).to_lowercase();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        if body.len() >= length.map_or(0, |length| length.trim().parse::<usize>().unwrap()) {
            return true;
        }
    }
}

/// Answers each request so, and counts them.
fn serve(
    response: &'static str,
    then: AfterResponse,
    count: Arc<AtomicUsize>,
    tasks: &mut JoinSet<()>,
) -> String {
    let mut listener = Listener::bind();
    let url = listener.url();
    if matches!(then, AfterResponse::Reset) {
        listener.reset_on_close();
    }

    tasks.spawn(async move {
        let mut open = JoinSet::new();
        loop {
            let mut stream = listener.accept().await;
            let count = Arc::clone(&count);
            open.spawn(async move {
                while read_request(&mut stream).await {
                    count.fetch_add(1, Ordering::SeqCst);
                    // Whoever has read enough hangs up.
                    let _ = stream.write_all(response.as_bytes()).await;
                    match then {
                        AfterResponse::Stay => {}
                        AfterResponse::Close | AfterResponse::Reset => return,
                    }
                }
            });
        }
    });
    url
}

/// Fails if the one of `count` instances that works does not soon get nearly all attempts, or if a message
/// does not arrive.
async fn assert_healthy_share(
    (name, response, then): (&str, &'static str, AfterResponse),
    count: usize,
) -> Result<(), String> {
    let mut servers = JoinSet::new();
    let bad = Arc::<AtomicUsize>::default();
    let good = Arc::<AtomicUsize>::default();
    let mut urls = Vec::new();
    for _ in 1..count {
        if name == "refuses" {
            urls.push(refusing_url());
        } else {
            urls.push(serve(response, then, Arc::clone(&bad), &mut servers));
        }
    }
    let fine = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
    urls.push(serve(fine, AfterResponse::Stay, Arc::clone(&good), &mut servers));
    let harness = Harness::start(Options::default()).await;
    harness.control_state.send_modify(|state| state.breaker_defaults = Config::default());
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    let mut combat = service("combat", &urls);
    combat.delivery.timeout_ms = u32::try_from(TIMEOUT.as_millis()).unwrap();
    combat.retry.max_retries = Some(20);
    harness.register(combat);

    let mut pace = tokio::time::interval(SEND_INTERVAL);
    let send = async |pace: &mut tokio::time::Interval, count: usize| {
        for _ in 0..count {
            pace.tick().await;
            harness.send(harness.message("combat"));
        }
    };
    // What is refused reaches no server.
    let refused = || {
        let rows = harness.queue.rows();
        let attempts = rows.iter().flat_map(|row| &row.ends).filter_map(|end| end.attempt.as_ref());
        attempts.filter(|attempt| attempt.outcome == AttemptOutcome::NotSent).count()
    };
    let attempts = || [good.load(Ordering::SeqCst), bad.load(Ordering::SeqCst) + refused()];
    send(&mut pace, MESSAGES.0).await;
    let before = attempts();
    send(&mut pace, MESSAGES.1).await;
    let all = MESSAGES.0 + MESSAGES.1;
    let arrived = |rows: &[queue::Row]| rows.iter().filter(|row| row.status == Status::Delivered).count();
    harness.queue.wait(&format!("{name}: all"), |rows| arrived(rows) == all).await;
    let after = attempts();
    harness.finish().await;
    let [good, bad] = [0, 1].map(|which| after[which] - before[which]);
    let text = format!("{name}, {count} instances: {good} good, {bad} bad, before {before:?}");
    if good * 100 >= (good + bad) * 95 { Ok(()) } else { Err(text) }
}

async fn all_but_one_of(count: usize) {
    let ends = join_all(FAILURE_MODES.map(|way| assert_healthy_share(way, count))).await;
    let wrong: Vec<String> = ends.into_iter().filter_map(Result::err).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn one_of_two_that_works_gets_the_messages() {
    all_but_one_of(2).await;
}

#[tokio::test(start_paused = true)]
async fn one_of_three_that_works_gets_the_messages() {
    all_but_one_of(3).await;
}

#[tokio::test(start_paused = true)]
async fn one_of_ten_that_works_gets_the_messages() {
    all_but_one_of(10).await;
}
