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

use super::raw;
use crate::problem::Problem;

/// How long a rejected caller may take to read the reason.
const FAREWELL: Duration = Duration::from_secs(1);

/// Why a connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missed {
    /// It sent nothing, or did not finish its handshake in time.
    Late,
    /// It used plain text on a port that does not accept it.
    Plain,
    /// The two sides did not agree on TLS.
    Tls,
}

impl Missed {
    /// The label for it in metrics.
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::Late => "header_timeout",
            Self::Plain => "plain_text",
            Self::Tls => "tls",
        }
    }
}

/// Accepts a new connection, with or without TLS.
pub(super) async fn enter(stream: TcpStream, tls: &Tls, limit: Duration) -> Result<Stream, Missed> {
    if tls.mode() == Mode::Off {
        return Ok(Stream::Plain(stream));
    }
    match tokio::time::timeout(limit, tls.accept(stream)).await {
        Ok(Ok(stream)) if tls.mode().takes(stream.spoken()) => Ok(stream),
        Ok(Ok(stream)) => {
            let _gone = tokio::time::timeout(FAREWELL, turn_away(stream)).await;
            Err(Missed::Plain)
        }
        Ok(Err(error)) => {
            tracing::debug!(%error, "a TLS handshake failed");
            Err(Missed::Tls)
        }
        Err(_late) => Err(Missed::Late),
    }
}

/// Sends the reason in plain text. Reads the caller's data first, because otherwise it would never see the answer.
async fn turn_away(mut stream: Stream) -> std::io::Result<()> {
    let problem =
        Problem::new(code::BAD_REQUEST, "this port accepts only HTTPS: begin the URL with https://");
    stream.write_all(&raw::answer(&problem)).await?;
    stream.shutdown().await?;
    let mut rest = [0; 4_096];
    while stream.read(&mut rest).await? > 0 {}
    Ok(())
}

/// A listener that sets up connections concurrently, so that none waits for another's handshake.
pub(crate) struct Entrance {
    listener: TcpListener,
    tls: Arc<Tls>,
    limit: Duration,
    entering: JoinSet<Option<(Stream, SocketAddr)>>,
}

impl Entrance {
    pub(crate) fn new(listener: TcpListener, tls: Arc<Tls>, limit: Duration) -> Self {
        Self { listener, tls, limit, entering: JoinSet::new() }
    }
}

impl Listener for Entrance {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        loop {
            tokio::select! {
                (stream, from) = Listener::accept(&mut self.listener) => {
                    let tls = Arc::clone(&self.tls);
                    let limit = self.limit;
                    self.entering.spawn(async move { Some((enter(stream, &tls, limit).await.ok()?, from)) });
                }
                Some(Ok(Some(entered))) = self.entering.join_next() => return entered,
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
