//! Incoming connections from other nodes: authenticates and counts them, and passes them to the server.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use hub_core::id::NodeId;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;

use super::cancellable::CancellableStream;
use super::handshake::{self, HANDSHAKE_TIMEOUT, HandshakeError, PeerRole, Refusal};
use super::transport::TransportInner;

/// Maximum number of connections in the handshake at the same time; more are closed at once.
const MAX_PENDING_HANDSHAKES: usize = 64;

/// The node at the other end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerIdentity {
    pub(super) node: NodeId,
    pub(super) role: PeerRole,
}

/// An admitted caller, counted as present while this exists.
pub(super) struct ConnectionGuard {
    peer: PeerIdentity,
    transport: Arc<TransportInner>,
}

impl ConnectionGuard {
    /// Decides whether to admit a caller that has the key. The returned future completes when the connection
    /// must end.
    fn new(
        transport: &Arc<TransportInner>,
        hello: &handshake::Hello,
    ) -> Result<(Self, WaitForCancellationFutureOwned), handshake::Refusal> {
        let ended = transport.admit_connection(hello)?;
        let peer = PeerIdentity { node: hello.from, role: hello.role };
        Ok((Self { peer, transport: Arc::clone(transport) }, ended))
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.transport.connection_closed(&self.peer);
    }
}

/// An authenticated connection opened by another node.
pub(super) type PeerStream = CancellableStream<ConnectionGuard>;

impl Connected for PeerStream {
    type ConnectInfo = PeerIdentity;

    fn connect_info(&self) -> PeerIdentity {
        self.guard().peer
    }
}

/// Accepts connections until cancelled. Each handshake runs in its own task.
pub(super) async fn accept(
    transport: Arc<TransportInner>,
    listener: TcpListener,
    proven: mpsc::Sender<io::Result<PeerStream>>,
) {
    let addresses = Arc::new(Semaphore::new(MAX_PENDING_HANDSHAKES));
    loop {
        let (stream, address) = match listener.accept().await {
            Ok((stream, from)) => (stream, from.ip().to_canonical()),
            Err(error) => {
                // Most likely out of file descriptors: wait until other connections end.
                tracing::warn!(%error, "cannot accept a connection from a node");
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                continue;
            }
        };
        let Ok(handshake_permit) = Arc::clone(&addresses).try_acquire_owned() else {
            tracing::warn!("too many unauthenticated connections, closing one");
            continue;
        };
        let transport = Arc::clone(&transport);
        let proven = proven.clone();
        transport.tasks.clone().spawn(async move {
            match authenticate(&transport, stream).await {
                Ok(stream) => drop(proven.send(Ok(stream)).await),
                Err(error) => log_rejection(&transport, address, &error),
            }
            drop(handshake_permit);
        });
    }
}

/// Logs a refusal. Limits the rate, because a refused node retries many times a second.
fn log_rejection(transport: &TransportInner, address: IpAddr, error: &HandshakeError) {
    let refusal = match error {
        HandshakeError::Refused(refusal) => Some(*refusal),
        HandshakeError::Unauthenticated => Some(Refusal::WrongKey),
        _ => None,
    };
    // These refusals are normal while nodes come and go: they show callers which node is where.
    if matches!(refusal, Some(Refusal::NotReady | Refusal::WrongNode)) {
        tracing::debug!(%address, %error, "refused a connection from a node");
        return;
    }
    match transport.rejection_log_limiter.should_log(refusal, transport.clock.instant()) {
        Some(0) => tracing::warn!(%address, %error, "refused a connection from a node"),
        Some(unsaid) => tracing::warn!(%address, %error, unsaid, "refusing connections from nodes"),
        None => tracing::debug!(%address, %error, "refused a connection from a node"),
    }
}

async fn authenticate(
    transport: &Arc<TransportInner>,
    stream: TcpStream,
) -> Result<PeerStream, HandshakeError> {
    stream.set_nodelay(true)?;
    let tls = &transport.encryption.tls;
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await;
    let mut stream = accepted.map_err(|_| HandshakeError::Timeout)??;
    let binding = stream.channel_binding()?;
    let protocol = stream.protocol();
    let mut admitted = None;
    let judge = |hello: &handshake::Hello| {
        if !tls.mode().accepts(protocol) {
            return Err(Refusal::NotEncrypted);
        }
        admitted = Some(ConnectionGuard::new(transport, hello)?);
        Ok(())
    };
    handshake::server_handshake(&mut stream, &transport.key, &binding, judge).await?;
    let (guard, ended) = admitted.ok_or(HandshakeError::Timeout)?;
    Ok(CancellableStream::new(stream, ended, guard))
}
