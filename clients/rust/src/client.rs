//! The client itself: sends a call to one node after another until one gives a definite answer, and repeats
//! writes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::Full;
use hub_types::backoff::Backoff;
use hub_types::error::code;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, IF_MATCH};
use hyper::{HeaderMap, Method, Request};
use url::Url;

use super::credentials::{Credentials, TokenLookup};
use super::exchange::{NodeOutcome, exchange};
use super::merged_request::Part;
use super::merger::{Attempt, Mergers};
use super::options::Connector;
use super::{Answer, Call, Error, Problem, source};

/// The longest that the hub waits before it answers.
const MAX_SERVER_WAIT: Duration = Duration::from_secs(60);
/// Longer timeouts count as this one: the clock cannot express every moment after now.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The first backoff before the nodes are asked again. It doubles each time, up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// A client of the hub. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    urls: Vec<Url>,
    credentials: Credentials,
    timeout: Duration,
    connector: Connector,
    on_retry: Option<fn(&str)>,
    retry_policy: RetryPolicy,
    headers: HeaderMap,
    /// Shared with its clones.
    mergers: Arc<Mergers>,
}

/// How far a write goes that has no definite answer yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryPolicy {
    /// To all nodes, again and again until the timeout.
    UntilTimeout,
    /// To each node once.
    OncePerNode,
    /// To no further node once one may have got it.
    Never,
}

/// The result of asking every node once.
enum RoundOutcome {
    Done(Answer),
    /// The nodes may answer differently after this wait.
    Retry(Duration),
    /// No node was reached.
    Unreachable,
}

/// Why a call has not succeeded yet.
#[derive(Default)]
struct Failures {
    /// The write may have been done: its answer was lost.
    lost: Option<String>,
    /// A node refused it for the moment.
    refused: Option<Box<Problem>>,
    /// A node could not be reached, or did not answer a read.
    unreachable: Option<String>,
    /// What each node said in the last round, in a few words after its URL.
    per_node: Vec<String>,
}

impl Failures {
    /// The error of a call that ends without success.
    fn into_error(self, key: String, tried: usize) -> Error {
        let node_error = self.per_node;
        let with_others = |last: String| {
            let is_named =
                |node_error: &String| node_error.split(": ").next().is_some_and(|url| last.contains(url));
            let others = node_error.iter().filter(|node_error| !is_named(node_error));
            [&last].into_iter().chain(others).map(String::as_str).collect::<Vec<_>>().join("\n  ")
        };
        match (self.lost, self.refused, self.unreachable) {
            (Some(last), ..) => Error::Unknown { last: with_others(last), key },
            (None, Some(problem), _) => Error::Refused(problem),
            (None, None, Some(last)) => Error::Unreachable { last: with_others(last), tried },
            (None, None, None) => Error::Unreachable { last: "no address given".to_owned(), tried: 0 },
        }
    }

    /// The first line of the reason.
    fn reason(&self) -> String {
        let refused = self.refused.as_ref().map(ToString::to_string);
        let reason = refused.or_else(|| self.lost.clone()).unwrap_or_default();
        reason.lines().next().unwrap_or_default().to_owned()
    }
}

/// Whether a refusal may pass while the client waits. A limit of the hub that names no wait, such as a full
/// registry, does not.
fn is_retryable(problem: &Problem) -> bool {
    let limited = problem.status == 429 && (problem.retry_after_ms.is_some() || problem.code.is_empty());
    limited || problem.is_passing()
}

/// Whether an earlier node may have done the work although this one refuses it: rate limits apply before keys
/// are compared, what was deleted is no longer found, and a message that was cancelled, replayed or discarded
/// is in another state.
fn may_hide_success(call: &Call, problem: &Problem) -> bool {
    problem.status == 429
        || problem.code == code::MESSAGE_CONFLICT.to_string()
        || (call.method == Method::DELETE && problem.status == 404)
}

/// Why the outcome is unknown if an answer was lost, and a later one [leaves it open](may_hide_success).
fn describe_unknown_outcome(lost: &str, problem: &Problem) -> String {
    let Problem { message_id: Some(id), message_status: Some(status), .. } = problem else {
        return lost.to_owned();
    };
    format!(
        "{lost}\n  the message is {status} now, perhaps because of this call; to see what happened to it: message-hub messages \
         get {id}"
    )
}

impl Client {
    pub(super) fn new(
        urls: Vec<Url>,
        credentials: Credentials,
        timeout: Duration,
        connector: Connector,
    ) -> Self {
        Self {
            urls,
            credentials,
            timeout,
            connector,
            on_retry: None,
            retry_policy: RetryPolicy::UntilTimeout,
            headers: HeaderMap::new(),
            mergers: Arc::default(),
        }
    }

    /// The base URLs of its nodes.
    #[must_use]
    pub fn urls(&self) -> &[Url] {
        &self.urls
    }

    /// The same client, for the node at `url` only.
    #[must_use]
    pub fn only(&self, url: Url) -> Self {
        Self { urls: vec![url], ..self.clone() }
    }

    /// The same client, which tries its node at `url` first.
    #[must_use]
    pub fn preferring(&self, url: &Url) -> Self {
        let mut client = self.clone();
        client.urls.sort_by_key(|own| own != url);
        client
    }

    /// The same client, which reads its token from this file for each request, so that the token can be
    /// rotated. While the file is missing or empty, the last token is used.
    #[must_use]
    pub fn with_token_file(&self, path: impl Into<PathBuf>) -> Self {
        Self { credentials: Credentials::file(path.into()), ..self.clone() }
    }

    /// The same client, which calls `lookup` for the token of each request. If that fails, the request is not
    /// sent, and the node counts as unreachable.
    #[must_use]
    pub fn with_token_lookup(&self, lookup: TokenLookup) -> Self {
        Self { credentials: Credentials::Lookup(lookup), ..self.clone() }
    }

    /// The same client with another timeout for each call.
    #[must_use]
    pub fn within(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// The same client with `wait` more time for each node, for calls that wait.
    #[must_use]
    pub fn waiting(&self, wait: Duration) -> Self {
        let nodes = u32::try_from(self.urls.len()).unwrap_or(u32::MAX);
        self.within(self.timeout.saturating_add(wait.saturating_mul(nodes)))
    }

    /// The same client, which calls `tell` with the reason before it repeats a call. People who wait for it
    /// then know why.
    #[must_use]
    pub fn telling(&self, on_retry: fn(&str)) -> Self {
        Self { on_retry: Some(on_retry), ..self.clone() }
    }

    /// The same client, which sends a write to each node at most once. Use it if you repeat calls yourself.
    /// It also asks further nodes if an earlier one may have done the work, so the hub must recognize the
    /// repeat.
    #[must_use]
    pub fn one_round(&self) -> Self {
        Self { retry_policy: RetryPolicy::OncePerNode, ..self.clone() }
    }

    /// The same client, which never repeats a write that may have been done. It asks the next node only if
    /// the one before cannot be reached or refuses. After a lost answer, the outcome is
    /// [unknown](Error::Unknown). Use it for calls whose key the hub does not remember: each repeat can take
    /// effect again.
    #[must_use]
    pub fn once(&self) -> Self {
        Self { retry_policy: RetryPolicy::Never, ..self.clone() }
    }

    /// The same client, which adds these headers to each call, such as `traceparent`.
    #[must_use]
    pub fn with_headers(&self, headers: HeaderMap) -> Self {
        Self { headers, ..self.clone() }
    }

    /// The timeout for each call.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sends a call. If a node cannot be reached, is too busy, or does not answer, the next one is tried.
    ///
    /// After 429, 503 or an unknown outcome, a write is repeated until the timeout. The client waits in
    /// between for as long as the nodes ask. It gives up early if it reaches no node at all, or if the wait
    /// would last beyond the timeout. Reads are not repeated: the refusal may be what the caller wants to
    /// know, as with `/readyz`.
    ///
    /// A write has the same key each time, so it takes effect at most once while the hub remembers the key.
    /// For calls whose key it does not remember, such as a test message, use [`once`](Self::once).
    ///
    /// # Errors
    /// When no node answered with 2xx; see [`Error`].
    pub fn send(&self, call: Call) -> BoxFuture<'_, Result<Answer, Error>> {
        Box::pin(async move {
            let timeout = if call.is_long { self.waiting(MAX_SERVER_WAIT).timeout } else { self.timeout };
            let deadline = source::instant() + timeout.min(MAX_TIMEOUT);
            let mut call = call;
            let key = match call.idempotency_key.take() {
                Some(key) => key,
                None if call.is_write() => source::request_key()?,
                None => String::new(),
            };
            let mut failures = Failures::default();
            let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
            loop {
                let wait = match self.try_all_nodes(&call, &key, deadline, &mut failures).await? {
                    RoundOutcome::Done(answer) => return Ok(answer),
                    RoundOutcome::Retry(retry_after)
                        if call.is_write() && self.retry_policy == RetryPolicy::UntilTimeout =>
                    {
                        retry_after.max(backoff.current())
                    }
                    RoundOutcome::Retry(_) | RoundOutcome::Unreachable => {
                        return Err(failures.into_error(key, self.urls.len()));
                    }
                };
                let left = deadline.saturating_duration_since(source::instant());
                if wait >= left {
                    return Err(failures.into_error(key, self.urls.len()));
                }
                if let Some(on_retry) = self.on_retry.filter(|_| backoff.is_first()) {
                    on_retry(&format!("{}\ntrying again for up to {} s", failures.reason(), left.as_secs()));
                }
                tokio::time::sleep(wait).await;
                backoff.advance();
            }
        })
    }

    /// Asks one node after another until one gives a definite answer. What the others say goes into `open`.
    async fn try_all_nodes(
        &self,
        call: &Call,
        key: &str,
        deadline: Instant,
        failures: &mut Failures,
    ) -> Result<RoundOutcome, Error> {
        let mut wait: Option<Duration> = None;
        failures.per_node.clear();
        for (tried, url) in self.urls.iter().enumerate() {
            if self.retry_policy == RetryPolicy::Never && failures.lost.is_some() {
                // A further node could do the work again.
                break;
            }
            let left = self.urls.len().saturating_sub(tried);
            let problem = match self.try_node(call, url, key, deadline, left).await? {
                NodeOutcome::Done(answer) => {
                    return answer.reject_html().map(RoundOutcome::Done).map_err(|error| {
                        match failures.lost.take() {
                            Some(last) => Error::Unknown { last, key: key.to_owned() },
                            None => error,
                        }
                    });
                }
                NodeOutcome::NotSent(last) => {
                    failures.per_node.push(last.clone());
                    failures.unreachable = Some(last);
                    continue;
                }
                NodeOutcome::Lost(last) => {
                    wait = wait.max(Some(Duration::ZERO));
                    failures.per_node.push(last.clone());
                    if call.is_write() {
                        // What a node has said about the outcome tells more than a lost answer.
                        failures.lost.get_or_insert(last);
                    } else {
                        failures.unreachable = Some(last);
                    }
                    continue;
                }
                NodeOutcome::Problem(problem) => problem,
            };
            failures.per_node.push(format!("{url}: {} {}", problem.code, problem.title));
            wait = wait.max(Some(Duration::from_millis(problem.retry_after_ms.unwrap_or_default())));
            if call.is_write() && problem.is_unknown() {
                failures.lost = Some(problem.to_string());
            } else if is_retryable(&problem) {
                failures.refused = Some(problem);
            } else if let Some(lost) = failures.lost.as_deref().filter(|_| may_hide_success(call, &problem)) {
                return Err(Error::Unknown {
                    last: describe_unknown_outcome(lost, &problem),
                    key: key.to_owned(),
                });
            } else {
                return Err(Error::Refused(problem));
            }
        }
        Ok(wait.map_or(RoundOutcome::Unreachable, RoundOutcome::Retry))
    }

    /// Calls one node, which may use its share of the remaining time.
    async fn try_node(
        &self,
        call: &Call,
        url: &Url,
        key: &str,
        deadline: Instant,
        nodes_left: usize,
    ) -> Result<NodeOutcome, Error> {
        let left = deadline.saturating_duration_since(source::instant());
        if left.is_zero() {
            return Ok(NodeOutcome::NotSent(format!("{url}: not asked, since the timeout has passed")));
        }
        let share = left.div_f64(nodes_left.max(1) as f64);
        let authorization = match self.credentials.header(url).await {
            Err(Error::Unreachable { last, .. }) => return Ok(NodeOutcome::NotSent(last)),
            authorization => authorization?,
        };

        let began = source::instant();
        let message = call.body.as_ref().filter(|_| call.is_mergeable);
        let _permit = match message.and_then(|message| Part::new(message, key, &self.headers)) {
            Some(part) => {
                let merger = self.mergers.get(&self.connector, (url.clone(), authorization.clone()));
                match merger.attempt(part, share).await {
                    Attempt::Ended(outcome) => return Ok(outcome),
                    Attempt::Alone(permit) => permit.map(|permit| (merger, permit)),
                }
            }
            None => None,
        };

        let request = self.authorized_request(call, url, key, authorization)?;
        let timeout = share.saturating_sub(source::instant().saturating_duration_since(began));
        Ok(exchange(&self.connector, url, request, timeout).await)
    }

    pub(super) const fn connector(&self) -> &Connector {
        &self.connector
    }

    pub(super) async fn request(
        &self,
        call: &Call,
        url: &Url,
        key: &str,
    ) -> Result<Request<Full<Bytes>>, Error> {
        self.authorized_request(call, url, key, self.credentials.header(url).await?)
    }

    fn authorized_request(
        &self,
        call: &Call,
        url: &Url,
        key: &str,
        authorization: Option<HeaderValue>,
    ) -> Result<Request<Full<Bytes>>, Error> {
        let target = format!("{}{}", url.as_str().trim_end_matches('/'), call.path);
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(target)
            .header(ACCEPT, "application/json, application/problem+json");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        if call.body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        // The user's own text goes as bytes: as a string, a header may only be ASCII.
        if !key.is_empty() {
            request = request.header("idempotency-key", key.as_bytes());
        }
        if let Some(revision) = &call.if_match {
            request = request.header(IF_MATCH, revision);
        }
        if let Some(reason) = &call.reason {
            request = request.header("hub-reason", reason.as_bytes());
        }
        request
            .body(Full::new(call.body.clone().unwrap_or_default()))
            .map_err(|source| Error::Request { source })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::task::JoinSet;

    use super::*;
    use crate::Options;

    fn client(urls: Vec<Url>) -> Result<Client, Error> {
        Options { urls, token: None, timeout: Duration::MAX, authorities: None }.build()
    }

    /// The error of a write to nodes that give these answers; one without an answer hangs up.
    async fn failed(answers: &[&'static str]) -> Error {
        let mut urls = Vec::new();
        let mut nodes = JoinSet::new();
        for &answer in answers {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            urls.push(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
            nodes.spawn(async move {
                let (mut call, _) = listener.accept().await.unwrap();
                assert!(call.read(&mut [0; 4096]).await.unwrap() > 0);
                call.write_all(answer.as_bytes()).await.unwrap();
            });
        }
        client(urls).unwrap().send(Call::post("/api/v1/x")).await.unwrap_err()
    }

    #[tokio::test]
    async fn a_reason_and_a_key_need_not_be_ascii() {
        let url: Url = "http://127.0.0.1:1".parse().unwrap();
        let call = Call::post("/api/v1/x").reason(Some("zurück".to_owned()));

        let request = client(vec![url.clone()]).unwrap().request(&call, &url, "größe-7").await.unwrap();

        assert_eq!(request.headers()["hub-reason"].as_bytes(), "zurück".as_bytes());
        assert_eq!(request.headers()["idempotency-key"].as_bytes(), "größe-7".as_bytes());
    }

    const LIMITED: &str = "HTTP/1.1 429 Too Many Requests\r\ncontent-length: 0\r\n\r\n";

    #[tokio::test]
    async fn a_write_is_refused_only_if_no_node_can_have_done_it() {
        assert!(matches!(failed(&[LIMITED]).await, Error::Refused(_)));
        assert!(matches!(failed(&["", LIMITED]).await, Error::Unknown { .. }));
        // A proxy does not know what the node behind it did.
        let proxy = "HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n";
        assert!(matches!(failed(&[proxy]).await, Error::Unknown { .. }));
    }

    #[tokio::test]
    async fn a_message_in_another_state_may_be_what_a_lost_call_did() {
        let conflict = "HTTP/1.1 409 Conflict\r\nconnection: close\r\n\r\n\
                        {\"code\":\"HUB-1203\",\"message_id\":\"m-7\",\"message_status\":\"delivered\"}";
        assert!(matches!(failed(&[conflict]).await, Error::Refused(_)));
        let error = failed(&["", conflict]).await;
        assert!(matches!(error, Error::Unknown { .. }), "{error}");
        let told = error.to_string();
        assert!(told.contains("is delivered now") && told.ends_with("messages get m-7"), "{told}");
    }

    #[tokio::test]
    async fn each_node_is_named_with_its_answer() {
        let busy = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\r\n\
                    {\"code\":\"HUB-1401\",\"title\":\"Not ready\"}";
        let mut urls = Vec::new();
        let mut nodes = JoinSet::new();
        for answer in ["", busy] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            urls.push(format!("http://{}", listener.local_addr().unwrap()).parse::<Url>().unwrap());
            nodes.spawn(async move {
                loop {
                    let (mut call, _) = listener.accept().await.unwrap();
                    let _unless_gone = call.read(&mut [0; 4096]).await;
                    let _unless_gone = call.write_all(answer.as_bytes()).await;
                }
            });
        }
        let client = client(urls.clone()).unwrap().within(Duration::from_millis(500));
        let told = client.send(Call::post("/api/v1/x")).await.unwrap_err().to_string();
        let lines: Vec<&str> = told.lines().collect();
        assert!(lines.len() == 2 && lines[0].contains(urls[0].as_str()), "{told}");
        assert_eq!(lines[1], format!("  {}: HUB-1401 Not ready", urls[1]));
    }

    const BUSY: &str = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\r\n{\"code\":\"HUB-1403\"}";
    const DONE: &str = "HTTP/1.1 202 Accepted\r\nconnection: close\r\n\r\n{}";

    thread_local! {
        /// What the client has said about its repeats.
        static TOLD: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    }

    /// The result of a call to a node that gives these answers, one after another, and the keys that the node
    /// got.
    async fn asked(call: Call, answers: &[&str]) -> (Result<Answer, Error>, Vec<String>) {
        asked_by(Client::clone, call, answers).await
    }

    /// The same, with the client that `chosen` makes.
    async fn asked_by(
        chosen: fn(&Client) -> Client,
        call: Call,
        answers: &[&str],
    ) -> (Result<Answer, Error>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let mut keys = Vec::new();
        let node = async {
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = [0; 4096];
                let size = stream.read(&mut head).await.unwrap();
                let head = String::from_utf8_lossy(&head[..size]).into_owned();
                let key = head.lines().find_map(|line| line.strip_prefix("idempotency-key: "));
                keys.extend(key.map(str::to_owned));
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            std::future::pending::<()>().await;
        };
        let client = client(vec![url]).unwrap().within(Duration::from_secs(60));
        let client = chosen(&client.telling(|why| TOLD.with_borrow_mut(|told| told.push(why.to_owned()))));
        let result = tokio::select! {
            () = node => panic!("the node has left"),
            result = client.send(call) => result,
        };
        (result, keys)
    }

    #[tokio::test]
    async fn a_write_is_repeated_with_its_key_until_it_is_done() {
        let limited = "HTTP/1.1 429 Too Many Requests\r\nconnection: close\r\n\r\n\
                       {\"code\":\"HUB-1210\",\"retry_after_ms\":1000}";
        let began = source::instant();
        let (result, keys) = asked(Call::post("/api/v1/x"), &[BUSY, limited, "", DONE]).await;
        assert_eq!(result.unwrap().status, 202);
        assert!(keys.len() == 4 && keys.iter().all(|key| *key == keys[0]), "{keys:?}");
        assert!(source::instant() - began >= Duration::from_secs(1), "the hub asked for a longer wait");
        let told = TOLD.take();
        assert!(told.len() == 1 && told[0].starts_with("HUB-1403"), "{told:?}");
    }

    #[tokio::test]
    async fn a_caller_can_repeat_writes_itself() {
        for chosen in [Client::once, Client::one_round] {
            let (result, keys) = asked_by(chosen, Call::post("/api/v1/x"), &[BUSY, DONE]).await;
            assert!(matches!(result, Err(Error::Refused(_))), "{result:?}");
            assert_eq!(keys.len(), 1);
            assert_eq!(TOLD.take(), [""; 0]);
        }
    }

    /// The result of a write to three nodes: nothing listens at the first address, the second node gives this
    /// answer, and the third does the work.
    async fn passed_on(chosen: fn(&Client) -> Client, answer: &str) -> Result<Answer, Error> {
        let gone = TcpSocket::new_v4().unwrap();
        gone.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let nodes = [
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        ];
        let addresses = [gone.local_addr(), nodes[0].local_addr(), nodes[1].local_addr()];
        let urls = addresses.map(|address| format!("http://{}", address.unwrap()).parse::<Url>().unwrap());
        let client = chosen(&client(urls.into()).unwrap());
        let answers = async {
            for (node, answer) in nodes.iter().zip([answer, DONE]) {
                let (mut call, _) = node.accept().await.unwrap();
                assert!(call.read(&mut [0; 4096]).await.unwrap() > 0);
                call.write_all(answer.as_bytes()).await.unwrap();
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = answers => panic!("the nodes have left"),
            result = client.send(Call::post("/api/v1/x")) => result,
        }
    }

    #[tokio::test]
    async fn what_may_have_been_done_once_goes_to_no_other_node() {
        let proxy = "HTTP/1.1 502 Bad Gateway\r\nconnection: close\r\n\r\n";
        for lost in ["", proxy] {
            let result = passed_on(Client::once, lost).await;
            assert!(matches!(result, Err(Error::Unknown { .. })), "{result:?}");
            assert_eq!(passed_on(Client::one_round, lost).await.unwrap().status, 202);
        }
        assert_eq!(passed_on(Client::once, BUSY).await.unwrap().status, 202, "it was refused");
    }

    #[tokio::test]
    async fn a_web_page_is_no_answer_of_a_hub() {
        let page = "HTTP/1.1 200 OK\r\ncontent-type: text/html; charset=utf-8\r\nconnection: close\r\n\r\n\
                    <!doctype html>";
        for call in [Call::get("/readyz"), Call::post("/api/v1/x")] {
            let (result, _) = asked(call, &[page]).await;
            let error = result.unwrap_err();
            assert!(matches!(error, Error::Answer { .. }), "{error}");
        }
        assert!(
            matches!(failed(&["", page]).await, Error::Unknown { .. }),
            "the first node may have done it"
        );
    }

    #[tokio::test]
    async fn what_would_not_help_is_not_repeated() {
        let (read, _) = asked(Call::get("/readyz"), &[BUSY]).await;
        assert!(matches!(read, Err(Error::Refused(_))), "{read:?}");
        for refusal in [
            "HTTP/1.1 429 Too Many Requests\r\nretry-after: 3600\r\nconnection: close\r\n\r\n",
            "HTTP/1.1 429 Too Many Requests\r\nconnection: close\r\n\r\n{\"code\":\"HUB-1305\"}",
        ] {
            let (written, _) = asked(Call::post("/api/v1/x"), &[refusal]).await;
            assert!(matches!(written, Err(Error::Refused(_))), "{written:?}");
        }
        assert_eq!(TOLD.take(), [""; 0]);
    }
}
