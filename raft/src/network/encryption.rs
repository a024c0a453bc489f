//! Tracks encryption with each other node: which nodes recently spoke only plain text, and why an encrypted
//! connection failed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::id::NodeId;
use hub_core::log_throttle::LogThrottle;
use hub_tls::{Mode, Tls, WireProtocol};
use parking_lot::Mutex;

use super::handshake::HandshakeError;
use super::transport::TransportInner;

/// How long to skip the TLS attempt for a node that speaks only plain text. Each attempt would cost an extra
/// connection.
const PLAINTEXT_TTL: Duration = Duration::from_secs(60);

/// What this node knows about other nodes' encryption.
#[derive(Debug)]
pub(super) struct PeerTlsState {
    pub(super) tls: Arc<Tls>,
    plain: Mutex<HashMap<NodeId, Instant>>,
    /// The nodes with which the latest TLS handshake failed, and why.
    failures: Mutex<HashMap<NodeId, String>>,
    log_limiter: LogThrottle<NodeId>,
}

impl PeerTlsState {
    pub(super) fn new(tls: Arc<Tls>) -> Self {
        Self { tls, plain: Mutex::default(), failures: Mutex::default(), log_limiter: LogThrottle::default() }
    }

    /// Whether a node recently spoke only plain text.
    pub(super) fn was_plaintext(&self, node: NodeId, now: Instant) -> bool {
        self.plain.lock().get(&node).is_some_and(|at| now.saturating_duration_since(*at) < PLAINTEXT_TTL)
    }

    /// Records a successful handshake with a node.
    pub(super) fn record_success(&self, node: NodeId, protocol: WireProtocol, now: Instant) {
        self.failures.lock().remove(&node);
        if self.tls.mode() != Mode::Allow {
            return;
        }
        let mut plain = self.plain.lock();
        match protocol {
            WireProtocol::Tls => drop(plain.remove(&node)),
            WireProtocol::Plain => {
                let before = plain.get(&node).copied();
                if before.is_none() {
                    tracing::info!(%node, "node does not support TLS: traffic to it is not encrypted");
                }
                // Count from the first time, so that TLS is tried again no matter how often the node is
                // called.
                if before.is_none_or(|at| now.saturating_duration_since(at) >= PLAINTEXT_TTL) {
                    plain.insert(node, now);
                }
            }
        }
    }

    /// Records a failed connection to a node, which may come back with other settings.
    pub(super) fn record_failure(&self, node: NodeId, error: &HandshakeError, now: Instant) {
        self.plain.lock().remove(&node);
        match error {
            HandshakeError::Certificate(reason) | HandshakeError::Tls(reason) => {
                self.failures.lock().insert(node, reason.clone())
            }
            _ => self.failures.lock().remove(&node),
        };
        if !matches!(error, HandshakeError::Certificate(_) | HandshakeError::Tls(_) | HandshakeError::NoTls) {
            return;
        }
        match self.log_limiter.should_log(node, now) {
            Some(unsaid) => tracing::warn!(%node, %error, unsaid, "no encrypted connection to a node"),
            None => tracing::debug!(%node, %error, "no encrypted connection to a node"),
        }
    }
}

impl TransportInner {
    /// This node's mode of encryption between nodes.
    pub(crate) fn tls_mode(&self) -> Mode {
        self.encryption.tls.mode()
    }

    /// Why the latest connection to a node failed, if the node runs but the TLS handshake failed.
    pub(crate) fn tls_failure(&self, node: NodeId) -> Option<String> {
        self.encryption.failures.lock().get(&node).cloned()
    }

    /// Records another node's mode. If it could only speak plain text before, reconnects, so that future
    /// traffic is encrypted.
    pub(crate) fn record_tls_mode(&self, node: NodeId, mode: Mode) {
        if mode != Mode::Off && self.encryption.plain.lock().remove(&node).is_some() {
            self.disconnect(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use hub_tls::PortKind;

    use super::*;

    fn allowing() -> PeerTlsState {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let certificate = path("node.pem", include_str!("../../../cli/tests/fixtures/tls/server.pem"));
        let key = path("node.key", include_str!("../../../cli/tests/fixtures/tls/server.key"));
        let authorities = path("ca.pem", include_str!("../../../cli/tests/fixtures/tls/authority.pem"));
        let files = hub_tls::Files { certificate, key, authorities: Some(authorities) };
        PeerTlsState::new(Arc::new(Tls::open(Mode::Allow, PortKind::Peers, files).unwrap()))
    }

    #[test]
    fn a_node_that_spoke_plain_is_asked_for_more_after_a_while_or_when_it_was_away() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let node = NodeId(2);
        let known = allowing();
        let at = |seconds| begin + Duration::from_secs(seconds);
        assert!(!known.was_plaintext(node, at(0)));
        known.record_success(node, WireProtocol::Plain, at(0));
        known.record_success(node, WireProtocol::Plain, at(50));
        assert!(known.was_plaintext(node, at(59)) && !known.was_plaintext(node, at(60)));
        known.record_success(node, WireProtocol::Plain, at(61));
        assert!(known.was_plaintext(node, at(62)));
        known.record_failure(node, &HandshakeError::Timeout, at(63));
        assert!(!known.was_plaintext(node, at(63)));
        known.record_success(node, WireProtocol::Plain, at(64));
        known.record_success(node, WireProtocol::Tls, at(65));
        assert!(!known.was_plaintext(node, at(65)));
    }
}
