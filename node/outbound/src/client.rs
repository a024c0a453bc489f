//! The client: sends one request, and returns its response, read within limits, or a class of failure.

use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hub_core::delivery::{Snooze, TransportError, Unreadable};
use hub_core::reloadable::Reloadable;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER};
use hyper::{Method, Request, Response, Uri, Version};
use hyper_util::client::legacy::connect::capture_connection;
use tokio::time::{Sleep, sleep, timeout};

use super::body::{self, BodyEnd, RequestBody};
use super::connections::{ConnectionFactory, Connections, DEFAULT_LIFETIMES, Lifetimes};
use super::connector::ConnectionInfo;
use super::dialer::{Dialer, TcpDialer};
use super::failure::{BuildError, Disposition, classify};
use super::sockets::Sockets;
use super::{Guard, Proxies, Resolver, SendState};

/// The header of a 202 whose target wants to confirm the request later.
const HUB_DEFER: &str = "hub-defer";
/// How long a body may take if the status alone decides.
const OPTIONAL_BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// The backoff before each repeat of a request that the target has not processed, in milliseconds. A target
/// that refuses all of them counts as unreachable.
const UNPROCESSED_BACKOFF_MS: [u64; 4] = [0, 10, 50, 250];

/// Settings of outgoing HTTP.
#[derive(Clone, Debug)]
pub struct Options {
    /// Time limit for name resolution, TCP and TLS together, in milliseconds; default 5,000.
    pub connect_timeout_ms: u32,
    /// How long an unused connection is kept, in milliseconds; default 60,000.
    pub idle_timeout_ms: u32,
    /// With this many connections open, each new one closes an idle one; default 1,024.
    pub max_connections: Reloadable<usize>,
    /// PEM file of certificate authorities that are trusted in addition to the public ones.
    pub ca_file: Option<PathBuf>,
    /// For the targets that ask for one.
    pub client_certificate: Option<hub_tls::Files>,
    /// Forward proxies; default none.
    pub proxies: Proxies,
    /// Opens the connections; default TCP.
    pub dialer: Arc<dyn Dialer>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connect_timeout_ms: 5_000,
            idle_timeout_ms: 60_000,
            max_connections: 1_024.into(),
            ca_file: None,
            client_certificate: None,
            proxies: Proxies::default(),
            dialer: Arc::new(TcpDialer),
        }
    }
}

impl Options {
    /// Builds the client. It needs no task of its own; it must be used inside a tokio runtime.
    ///
    /// # Errors
    /// If TLS cannot be set up or `ca_file` is not readable.
    pub fn build(self, guard: Arc<dyn Guard>, resolver: Arc<dyn Resolver>) -> Result<Outbound, BuildError> {
        self.build_with_lifetimes(DEFAULT_LIFETIMES, guard, resolver)
    }

    /// A client whose connections have these `lifetimes`.
    pub(super) fn build_with_lifetimes(
        self,
        lifetimes: Lifetimes,
        guard: Arc<dyn Guard>,
        resolver: Arc<dyn Resolver>,
    ) -> Result<Outbound, BuildError> {
        let limit = self.connect_timeout_ms;
        let sockets = Sockets::new(self.max_connections.clone());
        let factory =
            ConnectionFactory { tls: self.tls()?, options: self, lifetimes, guard, resolver, sockets };
        Ok(Outbound { connections: factory.connections(limit).into(), factory: Arc::new(factory) })
    }

    fn tls(&self) -> Result<rustls::ClientConfig, BuildError> {
        let authorities = self.ca_file.as_ref().map(std::fs::read).transpose().map_err(BuildError::File)?;
        let mut config = hub_tls::trust(authorities.as_deref())?;

        if let Some(files) = &self.client_certificate {
            config.client_auth_cert_resolver = Arc::new(hub_tls::ClientCertificate::load(files.clone())?);
            // A resumed session would go on with the certificate from before a renewal.
            config.resumption = rustls::client::Resumption::disabled();
        }
        Ok(config)
    }
}

/// The `User-Agent` of the hub's requests.
pub const HUB_USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("message-hub/", env!("CARGO_PKG_VERSION")));

/// One request.
#[derive(Debug)]
pub struct Call {
    pub method: Method,
    /// Absolute, `http` or `https`.
    pub uri: Uri,
    /// Its headers; `host` and `content-length` are added.
    pub headers: HeaderMap,
    /// Its body; none if empty.
    pub body: Bytes,
    /// Time limit for the head of the response, and for its body where that counts.
    pub timeout: Duration,
    /// How many bytes of the response body are kept; at most [`MAX_DRAINED_BODY`](super::MAX_DRAINED_BODY)
    /// are ever read.
    pub body_limit: usize,
    /// Whether the caller takes a 4xx as proof that nothing was done. If an earlier request of the call may
    /// have arrived, such a response counts as a broken connection.
    pub needs_certain_refusal: bool,
    /// Tells whether the request may have left. Keep a clone to check after the call was dropped.
    pub send_state: SendState,
}

/// The target's response. Redirects are not followed, but returned like any other response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallResponse {
    pub status: u16,
    /// `Retry-After`, as received.
    pub retry_after: Option<String>,
    /// `Hub-Defer`, as received, if the status is 2xx: the target has not finished its work.
    pub defer: Option<String>,
    /// `Hub-Snooze`, as received, if the status is 423.
    pub snooze: Option<HeaderValue>,
    /// `Hub-Unreadable`, as received, unless the status is 2xx.
    pub unreadable: Option<HeaderValue>,
    /// The first bytes of the body, as many as the call keeps.
    pub body: Bytes,
}

/// A response that counts only if its body can be understood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullResponse {
    pub response: CallResponse,
    /// `Content-Type`, as received.
    pub content_type: Option<HeaderValue>,
    /// `Location`, as received.
    pub location: Option<HeaderValue>,
    /// Whether the body is complete.
    pub body_end: BodyEnd,
}

/// How long a call waits for the body of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyWait {
    /// A second: the body is only a detail.
    Brief,
    /// Until the time limit of the call.
    Whole,
}

/// Makes guarded HTTP calls. Cheap to clone; clones share their connections.
#[derive(Clone)]
pub struct Outbound {
    connections: Reloadable<Connections>,
    factory: Arc<ConnectionFactory>,
}

impl std::fmt::Debug for Outbound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outbound").field("options", &self.factory.options).finish_non_exhaustive()
    }
}

/// What came back: a response, or only its status if the rest of the head is malformed.
enum ResponseHead {
    Parsed(Response<Incoming>),
    StatusOnly(u16),
}

impl Outbound {
    /// From now on, uses only new connections, each made within `connect_timeout_ms` and approved by the
    /// guard. Old connections end with their calls. Call this when the guard permits less than before.
    pub fn reconnect(&self, connect_timeout_ms: u32) {
        self.connections.set(self.factory.connections(connect_timeout_ms));
    }

    /// Makes one call. The status decides as soon as the head of the response has arrived. The body is only a
    /// detail: what arrives of it within a second.
    ///
    /// A target may close a reused connection just as the request leaves. The request is then sent once more,
    /// on a new connection: every call of the hub can be repeated, because of its method or its
    /// `Idempotency-Key`. A request that an HTTP/2 target has certainly not processed (`GOAWAY`,
    /// `REFUSED_STREAM`) is repeated several times, and counts as not sent.
    ///
    /// A response that breaks a rule of HTTP/2 cannot be read, but shows that the request arrived. If the
    /// method only reads, the request is repeated over HTTP/1.1. Otherwise the call fails, like any other
    /// whose response was lost. The target's next requests use only HTTP/1.1.
    ///
    /// # Errors
    /// The class of the failure.
    pub async fn call(&self, call: Call) -> Result<CallResponse, TransportError> {
        Ok(self.exchange(call, BodyWait::Brief).await?.response)
    }

    /// Makes one call like [`Self::call`], for a response whose body counts: the body may use the whole time
    /// limit, and the result says whether it is complete.
    ///
    /// # Errors
    /// The class of a failure before there was a status.
    pub async fn call_with_body(&self, call: Call) -> Result<FullResponse, TransportError> {
        self.exchange(call, BodyWait::Whole).await
    }

    /// Connects to the host of `uri`, and closes the connection.
    ///
    /// # Errors
    /// The class of the failure.
    pub async fn check_connect(&self, uri: Uri, limit: Duration) -> Result<(), TransportError> {
        let guarded = self.connections.get().guarded.clone();
        let mut connecting = pin!(guarded.clone().connect(uri.clone()));
        match timeout(limit, &mut connecting).await {
            Ok(Ok(_stream)) => Ok(()),
            Ok(Err(failure)) => Err(failure.class()),
            Err(_) => Err(guarded.timeout_failure(&uri, limit).class()),
        }
    }

    /// Makes one call like [`Self::call`] or [`Self::call_with_body`], as `body_wait` says.
    ///
    /// # Errors
    /// The class of a failure before there was a status.
    pub async fn exchange(&self, call: Call, body_wait: BodyWait) -> Result<FullResponse, TransportError> {
        let body_timeout = match body_wait {
            BodyWait::Brief => OPTIONAL_BODY_TIMEOUT,
            BodyWait::Whole => Duration::MAX,
        };
        let body_limit = call.body_limit;

        let mut deadline = pin!(sleep(call.timeout));
        let response = match self.send(call, deadline.as_mut()).await? {
            ResponseHead::Parsed(response) => response,
            ResponseHead::StatusOnly(status) => {
                let response = CallResponse {
                    status,
                    retry_after: None,
                    defer: None,
                    snooze: None,
                    unreadable: None,
                    body: Bytes::new(),
                };
                let body_end = BodyEnd::Failed(TransportError::Broken);
                return Ok(FullResponse { response, content_type: None, location: None, body_end });
            }
        };

        let (mut head, incoming) = response.into_parts();
        let retry_after =
            head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).map(str::to_owned);

        // The status stands, even if the body does not arrive in time.
        let mut body = BytesMut::new();
        let body_end = tokio::select! {
            biased;
            body_end = body::read(incoming, body_limit, &mut body) => body_end,
            () = sleep(body_timeout) => BodyEnd::Failed(TransportError::Timeout),
            () = deadline => BodyEnd::Failed(TransportError::Timeout),
        };

        if head.version < Version::HTTP_2
            && let Some(info) = head.extensions.get::<Arc<ConnectionInfo>>()
        {
            self.factory.sockets.end_request(info.socket);
        }

        let defer = head.headers.get(HUB_DEFER).filter(|_| head.status.is_success());
        let defer = defer.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let snooze = if head.status.as_u16() == Snooze::STATUS {
            head.headers.get(Snooze::HEADER).cloned()
        } else {
            None
        };
        let unreadable = head.headers.get(Unreadable::HEADER).filter(|_| !head.status.is_success()).cloned();
        let response = CallResponse {
            status: head.status.as_u16(),
            retry_after,
            defer,
            snooze,
            unreadable,
            body: body.freeze(),
        };
        let [content_type, location] = [CONTENT_TYPE, LOCATION].map(|name| head.headers.remove(name));
        Ok(FullResponse { response, content_type, location, body_end })
    }

    /// Sends the request, and again if only the connection was at fault.
    async fn send(&self, call: Call, mut deadline: Pin<&mut Sleep>) -> Result<ResponseHead, TransportError> {
        let connections = self.connections.get();
        let send_state = call.send_state.clone();
        let (mut sending, mut over_http1) = connections.pool.send(request(&call));
        let mut backoff = UNPROCESSED_BACKOFF_MS.into_iter().map(Duration::from_millis);
        // Whether an earlier request may have arrived, whatever happens to the later ones.
        let mut may_have_arrived = false;
        loop {
            let result = tokio::select! {
                biased;
                result = &mut sending => result,
                () = &mut deadline => return Err(if send_state.maybe_sent() {
                    TransportError::Timeout
                } else {
                    connections.guarded.timeout_failure(&call.uri, call.timeout).class()
                }),
            };

            let is_uncertain =
                |status| may_have_arrived && call.needs_certain_refusal && (400..500).contains(&status);
            let error = match result {
                Ok(response) if is_uncertain(response.status().as_u16()) => {
                    return Err(TransportError::Broken);
                }
                Ok(response) => {
                    if let Some(info) = response.extensions().get::<Arc<ConnectionInfo>>() {
                        info.responded();
                    }
                    if over_http1 {
                        connections.pool.prefer_http1(&call.uri, true);
                    }
                    return Ok(ResponseHead::Parsed(response));
                }
                Err(error) => error,
            };
            let disposition = classify(&error, &send_state, may_be_http2(&call.uri) && !over_http1);
            match disposition {
                Disposition::StatusOnly(status) if is_uncertain(status) => {
                    return Err(TransportError::Broken);
                }
                Disposition::StatusOnly(status) => return Ok(ResponseHead::StatusOnly(status)),
                Disposition::Unprocessed if may_have_arrived => {
                    back_off(backoff.next(), deadline.as_mut(), TransportError::Broken).await?;
                }
                Disposition::Unprocessed => {
                    send_state.reset();
                    back_off(backoff.next(), deadline.as_mut(), TransportError::Connect).await?;
                }
                Disposition::Retry if !may_have_arrived => may_have_arrived = true,
                Disposition::InvalidHttp2 if !may_have_arrived && call.method.is_safe() => {
                    may_have_arrived = true;
                    over_http1 = true;
                }
                Disposition::InvalidHttp2 => {
                    connections.pool.prefer_http1(&call.uri, false);
                    return Err(TransportError::Broken);
                }
                Disposition::Failed(error) if !may_have_arrived => return Err(error),
                Disposition::Failed(_) | Disposition::Retry => return Err(TransportError::Broken),
            }
            if may_have_arrived {
                // The send state tracks only the newest request, so it has to remember this one.
                send_state.start();
            }
            tracing::debug!(target = ?call.uri.authority(), verdict = ?disposition, "a request is repeated on a new connection");
            sending = connections.pool.send_unpooled(request(&call), over_http1);
        }
    }
}

/// Waits before a repeat. Returns `failure` if no delay is left, or if the `deadline` comes first.
async fn back_off(
    delay: Option<Duration>,
    deadline: Pin<&mut Sleep>,
    failure: TransportError,
) -> Result<(), TransportError> {
    tokio::select! {
        biased;
        () = deadline => Err(failure),
        () = sleep(delay.ok_or(failure)?) => Ok(()),
    }
}

fn may_be_http2(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn request(call: &Call) -> Request<RequestBody> {
    let mut request = Request::new(RequestBody::new(call.body.clone(), call.send_state.clone()));
    *request.method_mut() = call.method.clone();
    *request.uri_mut() = call.uri.clone();
    request.headers_mut().clone_from(&call.headers);
    if may_be_http2(&call.uri) || call.body.is_empty() {
        call.send_state.capture(capture_connection(&mut request));
    }
    request
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::{AllowAll, SystemResolver};

    fn call(uri: Uri) -> Call {
        Call {
            method: Method::GET,
            uri,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout: OPTIONAL_BODY_TIMEOUT,
            body_limit: 0,
            needs_certain_refusal: false,
            send_state: SendState::default(),
        }
    }

    /// New connections, each of which gets requests for at most `max_age`.
    fn connections(max_age: Duration) -> Arc<Connections> {
        let lifetimes = Lifetimes { max_age, ..DEFAULT_LIFETIMES };
        let client =
            Options::default().build_with_lifetimes(lifetimes, Arc::new(AllowAll), Arc::new(SystemResolver));
        client.unwrap().connections.get()
    }

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn a_target_whose_http2_answers_cannot_be_read_is_no_longer_offered_http2() {
        const OFFER: &[u8] = b"\x02h2\x08http/1.1";
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let call = call(format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap());
        let connections = connections(HOUR);
        for is_offered in [true, false] {
            let handshake = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut hello = [0; 4096];
                let length = stream.read(&mut hello).await.unwrap();
                hello[..length].windows(OFFER.len()).any(|part| part == OFFER)
            };
            tokio::select! {
                response = connections.pool.send(request(&call)).0 => panic!("{response:?}"),
                offered = handshake => assert_eq!(offered, is_offered),
            }
            connections.pool.prefer_http1(&call.uri, true);
        }
    }

    #[tokio::test]
    async fn new_connections_try_http2_again_only_where_http1_has_not_worked() {
        let call = call("https://127.0.0.1/".parse().unwrap());
        for (age, confirmed, expected) in [
            (HOUR, false, true),
            (HOUR, true, true),
            (Duration::ZERO, false, false),
            (Duration::ZERO, true, true),
        ] {
            let connections = connections(age);
            connections.pool.prefer_http1(&call.uri, confirmed);
            // Nothing is sent, because nobody awaits the response.
            let (_response, over_http1) = connections.pool.send(request(&call));
            assert_eq!(over_http1, expected, "{age:?} {confirmed}");
        }
    }
}
