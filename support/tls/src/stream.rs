//! A connection, plain or encrypted.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::mode::WireProtocol;

/// A secret that only the two ends of one encrypted connection know. Empty for a plain one.
pub type ChannelBinding = Vec<u8>;

const EXPORTER_LABEL: &[u8] = b"EXPORTER-message-hub-nodes";

#[derive(Debug)]
pub enum Stream {
    /// Plain TCP.
    Plain(TcpStream),
    /// Within TLS.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    #[must_use]
    pub const fn protocol(&self) -> WireProtocol {
        match self {
            Self::Plain(_) => WireProtocol::Plain,
            Self::Tls(_) => WireProtocol::Tls,
        }
    }

    /// Ties a proof to this connection, so that it cannot be relayed over another one.
    ///
    /// # Errors
    /// The handshake is not complete.
    pub fn channel_binding(&self) -> io::Result<ChannelBinding> {
        let mut secret = vec![0; 32];
        match self {
            Self::Plain(_) => return Ok(ChannelBinding::new()),
            Self::Tls(stream) => match &**stream {
                TlsStream::Client(stream) => {
                    stream.get_ref().1.export_keying_material(&mut secret, EXPORTER_LABEL, None)
                }
                TlsStream::Server(stream) => {
                    stream.get_ref().1.export_keying_material(&mut secret, EXPORTER_LABEL, None)
                }
            }
            .map_err(io::Error::other)?,
        };
        Ok(secret)
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
