//! Opens connections to other nodes.

use std::sync::Weak;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_tls::{Mode, Stream, Tls, WireProtocol, is_silent_close};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::cancellable::CancellableStream;
use super::handshake::{self, HANDSHAKE_TIMEOUT, HandshakeError, Hello, PeerRole, Refusal};
use super::key::{ClusterKey, KeyForm};
use super::transport::TransportInner;

/// A node that does not accept a connection within this time counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Kinds of traffic. Each has its own connection, so that none waits behind another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum TrafficClass {
    /// Entries.
    Append,
    /// Heartbeats, votes and transfers.
    Heartbeat,
    Snapshot,
    /// Forwarded proposals, reads, and everything else.
    Unary,
}

/// The credentials and encryption settings of a caller.
#[derive(Clone, Copy)]
pub(super) struct Dialer<'a> {
    pub(super) key: &'a ClusterKey,
    pub(super) tls: &'a Tls,
    pub(super) hello: &'a Hello,
}

impl Dialer<'_> {
    /// Opens a connection and performs the handshake. `was_plaintext`: the other side recently spoke only
    /// plain text.
    ///
    /// Falls back from TLS to plain text only if the settings allow it and the other side does not support
    /// TLS, never because the node is away or its certificate is wrong.
    async fn dial(&self, address: &str, was_plaintext: bool) -> Result<Stream, HandshakeError> {
        let mode = self.tls.mode();
        let first = mode.dial_protocol(was_plaintext);
        match self.attempt(address, first).await {
            // Try TLS again first, because a node that is stopping or starting ends a connection in the same
            // way.
            Err(HandshakeError::NoTls) if mode.accepts(WireProtocol::Plain) => {
                match self.attempt(address, WireProtocol::Tls).await {
                    Err(HandshakeError::NoTls) => self.attempt(address, WireProtocol::Plain).await,
                    outcome => outcome,
                }
            }
            Err(HandshakeError::Refused(Refusal::NotEncrypted))
                if first == WireProtocol::Plain && mode != Mode::Off =>
            {
                self.attempt(address, WireProtocol::Tls).await
            }
            outcome => outcome,
        }
    }

    /// If the keys differ, asks again for the trimmed form: the difference may be only in the characters
    /// around the key.
    async fn attempt(&self, address: &str, protocol: WireProtocol) -> Result<Stream, HandshakeError> {
        match self.connect(address, protocol, KeyForm::Verbatim).await {
            Err(HandshakeError::Refused(Refusal::WrongKey)) => {
                self.connect(address, protocol, KeyForm::Trimmed).await
            }
            outcome => outcome,
        }
    }

    async fn connect(
        &self,
        address: &str,
        protocol: WireProtocol,
        form: KeyForm,
    ) -> Result<Stream, HandshakeError> {
        let connect = TcpStream::connect(address);
        let connected =
            tokio::time::timeout(CONNECT_TIMEOUT, connect).await.map_err(|_| HandshakeError::Timeout)?;
        let stream = connected?;
        stream.set_nodelay(true)?;
        let mut stream = match protocol {
            WireProtocol::Plain => Stream::Plain(stream),
            WireProtocol::Tls => {
                let encrypted = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.tls.connect(stream)).await;
                encrypted.map_err(|_| HandshakeError::Timeout)?.map_err(|error| {
                    if is_silent_close(&error) { HandshakeError::NoTls } else { error.into() }
                })?
            }
        };
        let binding = stream.channel_binding()?;
        handshake::client_handshake(&mut stream, (self.key, form), self.hello, &binding).await?;
        Ok(stream)
    }
}

fn endpoint() -> Endpoint {
    // The name is a placeholder: the connector knows the address.
    Endpoint::from_static("http://node")
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(3))
        .keep_alive_while_idle(true)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
        .buffer_size(4_096)
}

/// A connection to a member, opened on first use. Each attempt looks up the address.
pub(super) fn channel(transport: Weak<TransportInner>, to: NodeId) -> Channel {
    endpoint().connect_with_connector_lazy(service_fn(move |_| {
        let transport = Weak::clone(&transport);
        async move {
            let gone = || std::io::Error::other("transport is closed");
            let transport = transport.upgrade().ok_or_else(gone)?;
            if transport.tasks.is_stopped() {
                return Err(gone().into());
            }
            let address = transport
                .address(to)
                .ok_or_else(|| std::io::Error::other(format!("the address of node {to} is unknown")))?;
            if let Some(refusal) = transport.recent_rejection(to) {
                return Err(refusal.into());
            }
            let hello = Hello {
                role: PeerRole::Member,
                from: transport.node,
                to,
                boot: transport.boot,
                cluster: transport.cluster,
                generation: transport.generation,
            };
            let encryption = &transport.encryption;
            let caller = Dialer { key: &transport.key, tls: &encryption.tls, hello: &hello };
            let was_plaintext = encryption.was_plaintext(to, transport.clock.instant());
            match caller.dial(&address, was_plaintext).await {
                Ok(stream) => {
                    transport.record_rejection(to, None);
                    encryption.record_success(to, stream.protocol(), transport.clock.instant());
                    Ok(TokioIo::new(CancellableStream::new(stream, transport.tasks.cancelled(), ())))
                }
                Err(error) => {
                    encryption.record_failure(to, &error, transport.clock.instant());
                    if let HandshakeError::Refused(refusal) = &error {
                        transport.record_rejection(to, Some(*refusal));
                    }
                    Err(error)
                }
            }
        }
    }))
}

/// A connection from a node that is not a member yet, or does not know which node it calls.
pub(crate) async fn join_channel(
    address: &str,
    (key, tls): (&ClusterKey, &Tls),
    from: NodeId,
    boot: u128,
    (cluster, generation): (u128, u64),
) -> Result<Channel, HandshakeError> {
    let hello = Hello { role: PeerRole::Joiner, from, to: NodeId(0), boot, cluster, generation };
    let mut stream = Some(Dialer { key, tls, hello: &hello }.dial(address, false).await?);
    let connector = service_fn(move |_| {
        let stream = stream.take().map(TokioIo::new);
        async move { stream.ok_or_else(|| std::io::Error::other("connection is closed")) }
    });
    let connected = endpoint().connect_with_connector(connector).await;
    connected.map_err(|error| HandshakeError::Io(std::io::Error::other(error)))
}
