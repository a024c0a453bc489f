//! Detects the protocol of a new connection, and whether this port accepts it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use hub_core::error::code;
use hub_tls::{Mode, Stream, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::problem::{PROBLEM_JSON, Problem};

/// How long a rejected caller may take to read the reason.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandshakeError {
    /// It sent nothing, or did not finish its handshake in time.
    Timeout,
    /// It used plain text on a port that does not accept it.
    Plaintext,
    /// The two sides did not agree on TLS.
    Tls,
}

impl HandshakeError {
    /// The label for it in metrics.
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::Timeout => "header_timeout",
            Self::Plaintext => "plain_text",
            Self::Tls => "tls",
        }
    }
}

/// Accepts a new connection, with or without TLS.
pub(super) async fn handshake(
    stream: TcpStream,
    tls: &Tls,
    limit: Duration,
) -> Result<Stream, HandshakeError> {
    if tls.mode() == Mode::Off {
        return Ok(Stream::Plain(stream));
    }
    match tokio::time::timeout(limit, tls.accept(stream)).await {
        Ok(Ok(stream)) if tls.mode().accepts(stream.protocol()) => Ok(stream),
        Ok(Ok(stream)) => {
            let _gone = tokio::time::timeout(LINGER_TIMEOUT, reject_plaintext(stream)).await;
            Err(HandshakeError::Plaintext)
        }
        Ok(Err(error)) => {
            tracing::debug!(%error, "a TLS handshake failed");
            Err(HandshakeError::Tls)
        }
        Err(_late) => Err(HandshakeError::Timeout),
    }
}

/// Sends the reason in plain text. Reads the caller's data first, because otherwise it would never see the
/// response.
async fn reject_plaintext(mut stream: Stream) -> std::io::Result<()> {
    let problem =
        Problem::new(code::BAD_REQUEST, "this port accepts only HTTPS: begin the URL with https://");
    let body = serde_json::to_string(&problem.body(None, None))?;
    let response = format!(
        "HTTP/1.1 {}\r\ncontent-type: {PROBLEM_JSON}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        problem.status(),
        body.len()
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await?;
    let mut rest = [0; 4_096];
    while stream.read(&mut rest).await? > 0 {}
    Ok(())
}

/// A listener that sets up connections concurrently, so that none waits for another's handshake.
pub(crate) struct Acceptor {
    listener: TcpListener,
    tls: Arc<Tls>,
    timeout: Duration,
    handshakes: JoinSet<Option<(Stream, SocketAddr)>>,
}

impl Acceptor {
    pub(crate) fn new(listener: TcpListener, tls: Arc<Tls>, timeout: Duration) -> Self {
        Self { listener, tls, timeout, handshakes: JoinSet::new() }
    }
}

impl Listener for Acceptor {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        loop {
            tokio::select! {
                (stream, from) = Listener::accept(&mut self.listener) => {
                    let tls = Arc::clone(&self.tls);
                    let limit = self.timeout;
                    self.handshakes.spawn(async move { Some((handshake(stream, &tls, limit).await.ok()?, from)) });
                }
                Some(Ok(Some(entered))) = self.handshakes.join_next() => return entered,
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
