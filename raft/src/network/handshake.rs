//! How two nodes authenticate each other before a connection carries any data.
//!
//! ```text
//! caller → hello:   magic, role, from, to, boot, cluster, generation, nonce A
//! server → proof:   nonce B, HMAC("server", transcript)
//! caller → proof:   HMAC("caller", transcript)
//! server → verdict: code, HMAC("verdict", transcript + code)
//! ```
//! The transcript consists of the hello, nonce B and, on an encrypted connection, a secret known only to its
//! two ends. Each side proves the key over a fresh nonce from the other, so nothing can be replayed or
//! relayed. A caller that has not proven the key learns nothing about this node. After the handshake, the
//! connection is bound to the ids of the caller and the server, and to the cluster.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hub_core::id::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::key::{ClusterKey, KeyForm};

/// Time limit for a connection to authenticate.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

const MAGIC: &[u8; 4] = b"MHP\x01";
const NONCE_SIZE: usize = 32;
const HELLO_SIZE: usize = 4 + 1 + 8 + 8 + 16 + 16 + 8 + NONCE_SIZE;
const PROOF_SIZE: usize = 32;
/// How an HTTP server begins its answer to a hello. A node begins with random bytes.
const HTTP_PREFIX: &[u8] = b"HTTP/1.";
/// Added to the role by a caller that did not recognise the verbatim form of the server's key.
const TRIMMED_KEY_FLAG: u8 = 0x80;

/// What the caller wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerRole {
    /// The caller is a member and may do everything.
    Member,
    /// The caller knows the key, but is not a member yet or does not know which node it calls. It may join
    /// and ask for the status.
    Joiner,
}

/// The first message: identifies the caller and the node it wants to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) role: PeerRole,
    /// The caller; 0 if it has no id.
    pub(crate) from: NodeId,
    /// The node that the caller wants to reach; 0 for any node.
    pub(crate) to: NodeId,
    /// Random, chosen at every start of the caller's process.
    pub(crate) boot: u128,
    /// The caller's cluster; 0 if it has none yet.
    pub(crate) cluster: u128,
    /// The cluster's generation as known to the caller. It starts at 1 and increases with every rebuild.
    pub(crate) generation: u64,
}

/// Why a connection was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refusal {
    /// The other side has a different `CLUSTER_KEY`, or none.
    #[error("the other side does not have this cluster's key")]
    WrongKey,
    /// The called node belongs to another cluster.
    #[error("the node belongs to another cluster")]
    OtherCluster,
    /// Another node is at this address.
    #[error("another node is at this address")]
    WrongNode,
    /// Another process with the caller's identity is already connected.
    #[error("another process has this identity")]
    IdentityTaken,
    /// The caller was removed from the cluster.
    #[error("the node was removed from the cluster")]
    Removed,
    /// The called node is not ready to take part yet.
    #[error("the node has not joined a cluster yet")]
    NotReady,
    /// The other side does not speak this protocol.
    #[error("the other side does not speak this protocol")]
    Protocol,
    /// The cluster was recovered without the caller.
    #[error("the cluster was recovered without this node")]
    OldGeneration,
    /// The cluster was recovered without the called node.
    #[error("the called node is from before the cluster was recovered")]
    NewGeneration,
    /// The called node accepts only encrypted connections, and this one was not encrypted.
    #[error("the node accepts only encrypted connections (raft.tls.mode = require)")]
    NotEncrypted,
    /// The called port belongs to an HTTP server, such as the REST interface of a node.
    #[error("the other side speaks HTTP: this is not a port for nodes")]
    Http,
}

impl Refusal {
    const ALL: [Self; 11] = [
        Self::WrongKey,
        Self::OtherCluster,
        Self::WrongNode,
        Self::IdentityTaken,
        Self::Removed,
        Self::NotReady,
        Self::Protocol,
        Self::OldGeneration,
        Self::NewGeneration,
        Self::NotEncrypted,
        Self::Http,
    ];

    /// Whether the cluster has permanently excluded the caller.
    pub(super) const fn is_final(self) -> bool {
        matches!(self, Self::Removed | Self::OldGeneration)
    }

    fn code(self) -> u8 {
        Self::ALL.iter().zip(1..).find(|(refusal, _)| **refusal == self).map_or(u8::MAX, |(_, code)| code)
    }

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code).checked_sub(1)?).copied()
    }
}

/// Why a connection failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// One of the two sides refused.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The connection failed before the other side answered.
    #[error("the connection failed")]
    Io(#[source] std::io::Error),
    /// One side rejects the other's certificate.
    #[error("{0}")]
    Certificate(String),
    /// The two sides do not agree on how to encrypt.
    #[error("{0}")]
    Tls(String),
    /// The other side ended the connection when this one started TLS.
    #[error("the other side does not support TLS (raft.tls.mode = off), or it is stopping")]
    NoTls,
    /// The caller ended the connection instead of proving the key, as it does when it does not know this
    /// node's key.
    #[error("the other side ended the handshake: it probably does not have this cluster's key")]
    Unauthenticated,
    /// The other side did not answer in time.
    #[error("the other side did not answer in time")]
    Timeout,
}

impl From<std::io::Error> for HandshakeError {
    fn from(error: std::io::Error) -> Self {
        match hub_tls::explain(&error) {
            Some(reason) if hub_tls::is_certificate_fault(&error) => Self::Certificate(reason),
            Some(reason) => Self::Tls(reason),
            None => Self::Io(error),
        }
    }
}

impl Hello {
    fn encode(&self, nonce: &[u8; NONCE_SIZE], form: KeyForm) -> BytesMut {
        let mut out = BytesMut::with_capacity(HELLO_SIZE + NONCE_SIZE);
        out.put_slice(MAGIC);
        let purpose = match self.role {
            PeerRole::Member => 1,
            PeerRole::Joiner => 2,
        };
        out.put_u8(if form == KeyForm::Trimmed { purpose | TRIMMED_KEY_FLAG } else { purpose });
        out.put_u64(self.from.0);
        out.put_u64(self.to.0);
        out.put_u128(self.boot);
        out.put_u128(self.cluster);
        out.put_u64(self.generation);
        out.put_slice(nonce);
        out
    }

    fn decode(bytes: &[u8; HELLO_SIZE]) -> Result<(Self, KeyForm), Refusal> {
        let mut bytes = Bytes::copy_from_slice(bytes);
        if bytes.split_to(4) != MAGIC.as_slice() {
            return Err(Refusal::Protocol);
        }
        let role = bytes.get_u8();
        let form = if role & TRIMMED_KEY_FLAG == 0 { KeyForm::Verbatim } else { KeyForm::Trimmed };
        let role = match role & !TRIMMED_KEY_FLAG {
            1 => PeerRole::Member,
            2 => PeerRole::Joiner,
            _ => return Err(Refusal::Protocol),
        };
        let from = NodeId(bytes.get_u64());
        let to = NodeId(bytes.get_u64());
        let boot = bytes.get_u128();
        let cluster = bytes.get_u128();
        Ok((Self { role, from, to, boot, cluster, generation: bytes.get_u64() }, form))
    }
}

fn nonce() -> Result<[u8; NONCE_SIZE], HandshakeError> {
    let mut nonce = [0; NONCE_SIZE];
    aws_lc_rs::rand::fill(&mut nonce).map_err(|_| std::io::Error::other("no random numbers"))?;
    Ok(nonce)
}

/// The caller's side. `form` selects the form of its key that the server must prove. `binding` is a secret
/// known only to the two ends of an encrypted connection.
pub(super) async fn client_handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    (key, form): (&ClusterKey, KeyForm),
    hello: &Hello,
    binding: &[u8],
) -> Result<(), HandshakeError> {
    let exchange = async {
        let mut transcript = hello.encode(&nonce()?, form);
        stream.write_all(&transcript).await?;
        stream.flush().await?;
        transcript.put_slice(binding);
        let mut response = [0; NONCE_SIZE + PROOF_SIZE];
        let (start, rest) = response.split_at_mut(HTTP_PREFIX.len());
        stream.read_exact(start).await?;
        if start == HTTP_PREFIX {
            return Err(Refusal::Http.into());
        }
        stream.read_exact(rest).await?;
        let (theirs, proof) = response.split_at(NONCE_SIZE);
        transcript.put_slice(theirs);
        let proof: [u8; PROOF_SIZE] = proof.try_into().map_err(|_| Refusal::Protocol)?;
        let key = key.find_secret(b"server", &transcript, &proof).ok_or(Refusal::WrongKey)?;
        stream.write_all(&key.sign(b"caller", &transcript)).await?;
        stream.flush().await?;
        let mut verdict = [0; 1 + PROOF_SIZE];
        stream.read_exact(&mut verdict).await?;
        let [code, proof @ ..] = verdict;
        transcript.put_u8(code);
        if !key.verify(b"verdict", &transcript, &proof) {
            return Err(Refusal::WrongKey.into());
        }
        match code {
            0 => Ok(()),
            code => Err(Refusal::from_code(code).unwrap_or(Refusal::Protocol).into()),
        }
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await.map_err(|_| HandshakeError::Timeout)?
}

/// The server's side. `judge` decides whether to admit a caller that has the key.
pub(super) async fn server_handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    key: &ClusterKey,
    binding: &[u8],
    authorize: impl FnOnce(&Hello) -> Result<(), Refusal>,
) -> Result<Hello, HandshakeError> {
    let exchange = async {
        let mut bytes = [0; HELLO_SIZE];
        stream.read_exact(&mut bytes).await?;
        let (hello, form) = Hello::decode(&bytes)?;
        let may_ask_again = form == KeyForm::Verbatim && key.has_trimmed();
        let key = key.own(form);
        let mine = nonce()?;
        let mut transcript = BytesMut::from(bytes.as_slice());
        transcript.put_slice(binding);
        transcript.put_slice(&mine);
        let mut out = BytesMut::from(mine.as_slice());
        out.put_slice(&key.sign(b"server", &transcript));
        stream.write_all(&out).await?;
        stream.flush().await?;
        let mut proof = [0; PROOF_SIZE];
        stream.read_exact(&mut proof).await.map_err(|error| match error.kind() {
            // The caller may still recognise the trimmed form of the key.
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset if !may_ask_again => {
                HandshakeError::Unauthenticated
            }
            _ => error.into(),
        })?;
        if !key.verify(b"caller", &transcript, &proof) {
            // Send nothing to a caller with another key: it already knows that the keys differ.
            return Err(Refusal::WrongKey.into());
        }
        let verdict = authorize(&hello);
        let code = verdict.err().map_or(0, Refusal::code);
        transcript.put_u8(code);
        let mut out = BytesMut::from([code].as_slice());
        out.put_slice(&key.sign(b"verdict", &transcript));
        stream.write_all(&out).await?;
        stream.flush().await?;
        verdict?;
        Ok(hello)
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await.map_err(|_| HandshakeError::Timeout)?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> Hello {
        let from = NodeId(2);
        let to = NodeId(1);
        Hello { role: PeerRole::Member, from, to, boot: 7, cluster: 9, generation: 1 }
    }

    async fn meet(
        caller: &str,
        server: &str,
        verdict: Result<(), Refusal>,
    ) -> (Result<(), HandshakeError>, Result<Hello, HandshakeError>) {
        let (mut left, mut right) = tokio::io::duplex(1_024);
        let caller = ClusterKey::new(caller.as_bytes());
        let server = ClusterKey::new(server.as_bytes());
        let hello = hello();
        let call =
            async move { client_handshake(&mut left, (&caller, KeyForm::Verbatim), &hello, b"").await };
        let response = async move { server_handshake(&mut right, &server, b"", |_| verdict).await };
        tokio::join!(call, response)
    }

    #[tokio::test]
    async fn both_sides_learn_who_the_other_is() {
        let (called, server_result) = meet("key", "key", Ok(())).await;
        called.unwrap();
        assert_eq!(server_result.unwrap(), hello());
    }

    #[tokio::test]
    async fn another_key_is_refused_by_both() {
        let (called, server_result) = meet("key", "other", Ok(())).await;
        assert!(matches!(called, Err(HandshakeError::Refused(Refusal::WrongKey))));
        assert!(server_result.is_err());
        assert!(matches!(server_result, Err(HandshakeError::Unauthenticated)), "the called node knows why");
    }

    #[tokio::test]
    async fn an_http_server_is_not_taken_for_a_node_with_another_key() {
        let (mut left, mut right) = tokio::io::duplex(1_024);
        let key = ClusterKey::new(b"key");
        let response = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        right.write_all(response).await.unwrap();
        let called = client_handshake(&mut left, (&key, KeyForm::Verbatim), &hello(), b"").await;
        assert!(matches!(called, Err(HandshakeError::Refused(Refusal::Http))));
    }

    #[tokio::test]
    async fn a_key_is_changed_in_two_rounds_of_restarts() {
        let key = |text: &str| ClusterKey::new(text.as_bytes());
        let rounds = [
            [key("old"), key("old").also_accepting(key("new"))],
            [key("old").also_accepting(key("new")), key("new").also_accepting(key("old"))],
        ];
        for [before, after] in rounds {
            for (caller, server) in [(&before, &after), (&after, &before), (&after, &after)] {
                let (mut left, mut right) = tokio::io::duplex(1_024);
                let hello = hello();
                let (called, server_result) = tokio::join!(
                    client_handshake(&mut left, (caller, KeyForm::Verbatim), &hello, b""),
                    server_handshake(&mut right, server, b"", |_| Ok(()))
                );
                called.unwrap();
                assert_eq!(server_result.unwrap(), hello);
            }
        }
    }

    #[tokio::test]
    async fn a_key_that_was_written_with_more_around_it_is_the_same() {
        let key = |text: &str| ClusterKey::new(text.as_bytes());
        let clean = key("key");
        let quoted = key("'key'").trimmed(key("key"));
        let ended = key("key\r").trimmed(key("key"));
        // An earlier version knows only the verbatim form.
        let earlier = key("'key'");
        for (caller, server, form) in [
            (&earlier, &quoted, KeyForm::Verbatim),
            (&quoted, &earlier, KeyForm::Verbatim),
            (&quoted, &quoted, KeyForm::Verbatim),
            (&quoted, &clean, KeyForm::Verbatim),
            (&clean, &quoted, KeyForm::Trimmed),
            (&ended, &quoted, KeyForm::Trimmed),
        ] {
            let (mut left, mut right) = tokio::io::duplex(1_024);
            let hello = hello();
            let (called, server_result) = tokio::join!(
                client_handshake(&mut left, (caller, form), &hello, b""),
                server_handshake(&mut right, server, b"", |_| Ok(()))
            );
            called.unwrap();
            assert_eq!(server_result.unwrap(), hello);
        }
    }

    #[tokio::test]
    async fn every_refusal_reaches_the_caller() {
        for refusal in Refusal::ALL {
            let (called, server_result) = meet("key", "key", Err(refusal)).await;
            assert!(matches!(called, Err(HandshakeError::Refused(got)) if got == refusal));
            assert!(matches!(server_result, Err(HandshakeError::Refused(got)) if got == refusal));
        }
    }

    #[tokio::test]
    async fn a_proof_cannot_be_handed_on_to_another_connection() {
        let (mut left, mut right) = tokio::io::duplex(1_024);
        let key = ClusterKey::new(b"key");
        let hello = hello();
        let (called, server_result) = tokio::join!(
            client_handshake(&mut left, (&key, KeyForm::Verbatim), &hello, b"one connection"),
            server_handshake(&mut right, &key, b"another", |_| Ok(()))
        );
        assert!(matches!(called, Err(HandshakeError::Refused(Refusal::WrongKey))));
        assert!(server_result.is_err());
    }

    #[tokio::test]
    async fn a_recorded_caller_cannot_be_replayed() {
        let key = ClusterKey::new(b"key");
        let (mut left, mut right) = tokio::io::duplex(1_024);
        let transcript = hello().encode(&[1; NONCE_SIZE], KeyForm::Verbatim);
        let stale = key.own(KeyForm::Verbatim).sign(b"caller", &transcript);
        left.write_all(&transcript).await.unwrap();
        left.write_all(&stale).await.unwrap();
        let server_result = server_handshake(&mut right, &key, b"", |_| Ok(())).await;
        assert!(matches!(server_result, Err(HandshakeError::Refused(Refusal::WrongKey))));
    }
}
