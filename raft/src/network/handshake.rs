//! How two nodes authenticate each other before a connection carries any data.
//!
//! ```text
//! caller → hello:   magic, purpose, from, to, boot, cluster, generation, nonce A
//! server → proof:   nonce B, HMAC("server", transcript)
//! caller → proof:   HMAC("caller", transcript)
//! server → verdict: code, HMAC("verdict", transcript + code)
//! ```
//! The transcript consists of the hello, nonce B and, on an encrypted connection, a secret known only to its two ends. Each
//! side proves the key over a fresh nonce from the other, so nothing can be replayed or relayed. A caller that has not proven
//! the key learns nothing about this node. After the handshake, the connection is bound to the ids of the caller and the
//! server, and to the cluster.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hub_core::id::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::key::{ClusterKey, Form};

/// Time limit for a connection to authenticate.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

const MAGIC: &[u8; 4] = b"MHP\x01";
const NONCE: usize = 32;
const HELLO: usize = 4 + 1 + 8 + 8 + 16 + 16 + 8 + NONCE;
const PROOF: usize = 32;
/// How an HTTP server begins its answer to a hello. A node begins with random bytes.
const HTTP: &[u8] = b"HTTP/1.";
/// Added to the purpose by a caller that did not recognise the written form of the server's key. Earlier versions refuse it.
const CLEAN: u8 = 0x80;

/// What the caller wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The caller is a member and may do everything.
    Member,
    /// The caller knows the key, but is not a member yet or does not know which node it calls. It may join and ask for the
    /// status.
    Joiner,
}

/// The first message: identifies the caller and the node it wants to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) purpose: Purpose,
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
    /// The two sides do not agree on how to encrypt, or reject each other's certificates.
    #[error("{0}")]
    Tls(String),
    /// The other side ended the connection when this one started TLS.
    #[error(
        "the other side does not support TLS (raft.tls.mode = off, or an earlier version), or it is stopping"
    )]
    NoTls,
    /// The caller ended the connection instead of proving the key, as it does when it does not know this node's key.
    #[error("the other side ended the handshake: it probably does not have this cluster's key")]
    Unproven,
    /// The other side did not answer in time.
    #[error("the other side did not answer in time")]
    Timeout,
}

impl From<std::io::Error> for HandshakeError {
    fn from(error: std::io::Error) -> Self {
        hub_tls::explain(&error).map_or(Self::Io(error), Self::Tls)
    }
}

impl Hello {
    fn encode(&self, nonce: &[u8; NONCE], form: Form) -> BytesMut {
        let mut out = BytesMut::with_capacity(HELLO + NONCE);
        out.put_slice(MAGIC);
        let purpose = match self.purpose {
            Purpose::Member => 1,
            Purpose::Joiner => 2,
        };
        out.put_u8(if form == Form::Clean { purpose | CLEAN } else { purpose });
        out.put_u64(self.from.0);
        out.put_u64(self.to.0);
        out.put_u128(self.boot);
        out.put_u128(self.cluster);
        out.put_u64(self.generation);
        out.put_slice(nonce);
        out
    }

    fn decode(bytes: &[u8; HELLO]) -> Result<(Self, Form), Refusal> {
        let mut bytes = Bytes::copy_from_slice(bytes);
        if bytes.split_to(4) != MAGIC.as_slice() {
            return Err(Refusal::Protocol);
        }
        let purpose = bytes.get_u8();
        let form = if purpose & CLEAN == 0 { Form::Written } else { Form::Clean };
        let purpose = match purpose & !CLEAN {
            1 => Purpose::Member,
            2 => Purpose::Joiner,
            _ => return Err(Refusal::Protocol),
        };
        let from = NodeId(bytes.get_u64());
        let to = NodeId(bytes.get_u64());
        let boot = bytes.get_u128();
        let cluster = bytes.get_u128();
        Ok((Self { purpose, from, to, boot, cluster, generation: bytes.get_u64() }, form))
    }
}

fn nonce() -> Result<[u8; NONCE], HandshakeError> {
    let mut nonce = [0; NONCE];
    aws_lc_rs::rand::fill(&mut nonce).map_err(|_| std::io::Error::other("no random numbers"))?;
    Ok(nonce)
}

/// The caller's side. `form` selects the form of its key that the server must prove. `binding` is a secret known only to the
/// two ends of an encrypted connection.
pub(super) async fn call<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    (key, form): (&ClusterKey, Form),
    hello: &Hello,
    binding: &[u8],
) -> Result<(), HandshakeError> {
    let exchange = async {
        let mut transcript = hello.encode(&nonce()?, form);
        stream.write_all(&transcript).await?;
        stream.flush().await?;
        transcript.put_slice(binding);
        let mut answer = [0; NONCE + PROOF];
        let (start, rest) = answer.split_at_mut(HTTP.len());
        stream.read_exact(start).await?;
        if start == HTTP {
            return Err(Refusal::Http.into());
        }
        stream.read_exact(rest).await?;
        let (theirs, proof) = answer.split_at(NONCE);
        transcript.put_slice(theirs);
        let proof: [u8; PROOF] = proof.try_into().map_err(|_| Refusal::Protocol)?;
        let key = key.known(b"server", &transcript, &proof).ok_or(Refusal::WrongKey)?;
        stream.write_all(&key.prove(b"caller", &transcript)).await?;
        stream.flush().await?;
        let mut verdict = [0; 1 + PROOF];
        stream.read_exact(&mut verdict).await?;
        let [code, proof @ ..] = verdict;
        transcript.put_u8(code);
        if !key.check(b"verdict", &transcript, &proof) {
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
pub(super) async fn answer<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    key: &ClusterKey,
    binding: &[u8],
    judge: impl FnOnce(&Hello) -> Result<(), Refusal>,
) -> Result<Hello, HandshakeError> {
    let exchange = async {
        let mut bytes = [0; HELLO];
        stream.read_exact(&mut bytes).await?;
        let (hello, form) = Hello::decode(&bytes)?;
        let may_ask_again = form == Form::Written && key.has_clean();
        let key = key.own(form);
        let mine = nonce()?;
        let mut transcript = BytesMut::from(bytes.as_slice());
        transcript.put_slice(binding);
        transcript.put_slice(&mine);
        let mut out = BytesMut::from(mine.as_slice());
        out.put_slice(&key.prove(b"server", &transcript));
        stream.write_all(&out).await?;
        stream.flush().await?;
        let mut proof = [0; PROOF];
        stream.read_exact(&mut proof).await.map_err(|error| match error.kind() {
            // The caller may still recognise the clean form of the key.
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset if !may_ask_again => {
                HandshakeError::Unproven
            }
            _ => error.into(),
        })?;
        if !key.check(b"caller", &transcript, &proof) {
            // Send nothing to a stranger: it already knows that the keys differ.
            return Err(Refusal::WrongKey.into());
        }
        let verdict = judge(&hello);
        let code = verdict.err().map_or(0, Refusal::code);
        transcript.put_u8(code);
        let mut out = BytesMut::from([code].as_slice());
        out.put_slice(&key.prove(b"verdict", &transcript));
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
        Hello { purpose: Purpose::Member, from, to, boot: 7, cluster: 9, generation: 1 }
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
        let call = async move { call(&mut left, (&caller, Form::Written), &hello, b"").await };
        let answer = async move { answer(&mut right, &server, b"", |_| verdict).await };
        tokio::join!(call, answer)
    }

    #[tokio::test]
    async fn both_sides_learn_who_the_other_is() {
        let (called, answered) = meet("key", "key", Ok(())).await;
        called.unwrap();
        assert_eq!(answered.unwrap(), hello());
    }

    #[tokio::test]
    async fn another_key_is_refused_by_both() {
        let (called, answered) = meet("key", "other", Ok(())).await;
        assert!(matches!(called, Err(HandshakeError::Refused(Refusal::WrongKey))));
        assert!(answered.is_err());
        assert!(matches!(answered, Err(HandshakeError::Unproven)), "the called node knows why");
    }

    #[tokio::test]
    async fn an_http_server_is_not_taken_for_a_node_with_another_key() {
        let (mut left, mut right) = tokio::io::duplex(1_024);
        let key = ClusterKey::new(b"key");
        let answer = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        right.write_all(answer).await.unwrap();
        let called = call(&mut left, (&key, Form::Written), &hello(), b"").await;
        assert!(matches!(called, Err(HandshakeError::Refused(Refusal::Http))));
    }

    #[tokio::test]
    async fn a_key_is_changed_in_two_rounds_of_restarts() {
        let key = |text: &str| ClusterKey::new(text.as_bytes());
        let rounds =
            [[key("old"), key("old").or(key("new"))], [key("old").or(key("new")), key("new").or(key("old"))]];
        for [before, after] in rounds {
            for (caller, server) in [(&before, &after), (&after, &before), (&after, &after)] {
                let (mut left, mut right) = tokio::io::duplex(1_024);
                let hello = hello();
                let (called, answered) = tokio::join!(
                    call(&mut left, (caller, Form::Written), &hello, b""),
                    answer(&mut right, server, b"", |_| Ok(()))
                );
                called.unwrap();
                assert_eq!(answered.unwrap(), hello);
            }
        }
    }

    #[tokio::test]
    async fn a_key_that_was_written_with_more_around_it_is_the_same() {
        let key = |text: &str| ClusterKey::new(text.as_bytes());
        let clean = key("key");
        let quoted = key("'key'").clean(key("key"));
        let ended = key("key\r").clean(key("key"));
        // An earlier version knows only the written form.
        let earlier = key("'key'");
        for (caller, server, form) in [
            (&earlier, &quoted, Form::Written),
            (&quoted, &earlier, Form::Written),
            (&quoted, &quoted, Form::Written),
            (&quoted, &clean, Form::Written),
            (&clean, &quoted, Form::Clean),
            (&ended, &quoted, Form::Clean),
        ] {
            let (mut left, mut right) = tokio::io::duplex(1_024);
            let hello = hello();
            let (called, answered) = tokio::join!(
                call(&mut left, (caller, form), &hello, b""),
                answer(&mut right, server, b"", |_| Ok(()))
            );
            called.unwrap();
            assert_eq!(answered.unwrap(), hello);
        }
    }

    #[tokio::test]
    async fn every_refusal_reaches_the_caller() {
        for refusal in Refusal::ALL {
            let (called, answered) = meet("key", "key", Err(refusal)).await;
            assert!(matches!(called, Err(HandshakeError::Refused(got)) if got == refusal));
            assert!(matches!(answered, Err(HandshakeError::Refused(got)) if got == refusal));
        }
    }

    #[tokio::test]
    async fn a_proof_cannot_be_handed_on_to_another_connection() {
        let (mut left, mut right) = tokio::io::duplex(1_024);
        let key = ClusterKey::new(b"key");
        let hello = hello();
        let (called, answered) = tokio::join!(
            call(&mut left, (&key, Form::Written), &hello, b"one connection"),
            answer(&mut right, &key, b"another", |_| Ok(()))
        );
        assert!(matches!(called, Err(HandshakeError::Refused(Refusal::WrongKey))));
        assert!(answered.is_err());
    }

    #[tokio::test]
    async fn a_recorded_caller_cannot_be_replayed() {
        let key = ClusterKey::new(b"key");
        let (mut left, mut right) = tokio::io::duplex(1_024);
        let transcript = hello().encode(&[1; NONCE], Form::Written);
        let stale = key.own(Form::Written).prove(b"caller", &transcript);
        left.write_all(&transcript).await.unwrap();
        left.write_all(&stale).await.unwrap();
        let answered = answer(&mut right, &key, b"", |_| Ok(())).await;
        assert!(matches!(answered, Err(HandshakeError::Refused(Refusal::WrongKey))));
    }
}
