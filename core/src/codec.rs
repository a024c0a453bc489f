//! How commands and log entries are encoded: in versioned envelopes, like everything that is kept in the log
//! or in a snapshot, or sent between nodes.
//!
//! One envelope, big-endian. The checksum covers the header before it and the body.
//!
//! ```text
//! magic u16 | envelope version u8 | kind u16 | kind version u16 | flags u8 | request id 16 B |
//! length u32 | CRC32C u32 | body
//! ```
//!
//! A log entry's payload: an envelope with the leader's time, then the envelopes of the commands that share
//! the entry.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::id::RequestId;
use crate::time::Timestamp;

/// The number of a kind of envelope. Never reused.
pub type Kind = u16;

/// A command of a replicated state machine.
pub trait Command: Clone + std::fmt::Debug + Send + Sync + Sized + 'static {
    /// Its kind, kind version, flags and body. Released shapes are frozen: a change needs a new version.
    fn encode(&self) -> Envelope;
    /// Decodes every version ever released. `Decoded::Ignorable` for what this node may skip.
    fn decode(envelope: Envelope) -> Result<Decoded<Self>, CodecError>;
    /// Approximate size of the command in an envelope, without decoding it. A compressed one is larger than
    /// its body.
    fn decoded_size(envelope: &Envelope) -> usize {
        envelope.body.len()
    }

    /// Approximate size in bytes without compression, used to split batches.
    fn size_hint(&self) -> usize {
        256
    }
    /// Whether it may be written a few milliseconds later, together with the next command.
    fn can_wait(&self) -> bool {
        false
    }
}

/// A reply of a replicated state machine. The leader sends it to the node that received the request.
pub trait Reply: Clone + std::fmt::Debug + Send + Sync + Sized + 'static {
    /// As bytes.
    fn encode(&self) -> Vec<u8>;
    /// From bytes.
    fn decode(bytes: &[u8]) -> Result<Self, CodecError>;
    /// The answer to a command that was skipped as ignorable.
    fn skipped() -> Self;
}

const MAGIC: u16 = 0x4D48;
const VERSION: u8 = 1;
/// Bytes of an envelope before its body.
pub const ENVELOPE_HEADER_LEN: usize = 2 + 1 + 2 + 2 + 1 + 16 + 4 + 4;
/// A node that does not know the kind may skip the envelope.
pub const FLAG_IGNORABLE: u8 = 1;

/// Why bytes are not an envelope that this node can read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The bytes end too early.
    #[error("truncated")]
    Truncated,
    /// They do not start like an envelope.
    #[error("not an envelope")]
    Magic,
    /// The checksum does not match.
    #[error("checksum mismatch")]
    Checksum,
    /// A newer envelope, kind or kind version that must not be skipped.
    #[error("kind {kind} version {version} is unknown to this version of message-hub; upgrade this node")]
    Unknown {
        /// The kind's number.
        kind: Kind,
        /// Its version.
        version: u16,
    },
    /// The body does not match its kind.
    #[error("malformed body: {0}")]
    Body(String),
}

/// The result of decoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decoded<T> {
    /// A value.
    Value(T),
    /// Unknown here, and marked as safe to skip.
    Ignorable,
}

/// A kind, its version and its encoded body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Its kind.
    pub kind: Kind,
    /// The version of its kind.
    pub version: u16,
    /// Bit 0: a node that does not know the kind may skip it.
    pub flags: u8,
    /// The encoded body.
    pub body: Bytes,
}

impl Envelope {
    /// An envelope that every reader must understand.
    pub fn required<T: Serialize>(kind: Kind, version: u16, body: &T) -> Self {
        Self { kind, version, flags: 0, body: encode_body(body) }
    }

    /// An error that names this kind, unless the envelope may be skipped.
    pub fn unknown<T>(&self) -> Result<Decoded<T>, CodecError> {
        if self.flags & FLAG_IGNORABLE != 0 {
            Ok(Decoded::Ignorable)
        } else {
            Err(CodecError::Unknown { kind: self.kind, version: self.version })
        }
    }

    /// Appends this envelope to `out`.
    pub fn write(&self, request: RequestId, out: &mut BytesMut) {
        let start = out.len();
        out.reserve(ENVELOPE_HEADER_LEN + self.body.len());
        out.put_u16(MAGIC);
        out.put_u8(VERSION);
        out.put_u16(self.kind);
        out.put_u16(self.version);
        out.put_u8(self.flags);
        out.put_slice(request.0.as_bytes());
        out.put_u32(u32::try_from(self.body.len()).unwrap_or(u32::MAX));
        let header = crc32c::crc32c(out.get(start..).unwrap_or_default());
        out.put_u32(crc32c::crc32c_append(header, &self.body));
        out.put_slice(&self.body);
    }

    /// Takes one envelope from the front of `bytes`, without copying its body.
    pub fn read(bytes: &mut Bytes) -> Result<(RequestId, Self), CodecError> {
        if bytes.len() < ENVELOPE_HEADER_LEN {
            return Err(CodecError::Truncated);
        }
        let mut header = bytes.slice(..ENVELOPE_HEADER_LEN);
        let checked = header.slice(..ENVELOPE_HEADER_LEN - 4);
        if header.get_u16() != MAGIC {
            return Err(CodecError::Magic);
        }
        let envelope_version = header.get_u8();
        let kind = header.get_u16();
        let version = header.get_u16();
        if envelope_version != VERSION {
            return Err(CodecError::Unknown { kind, version });
        }
        let flags = header.get_u8();
        let request = RequestId(Uuid::from_u128(header.get_u128()));
        let length = usize::try_from(header.get_u32()).map_err(|_| CodecError::Truncated)?;
        let checksum = header.get_u32();
        let end = ENVELOPE_HEADER_LEN.checked_add(length).ok_or(CodecError::Truncated)?;
        if bytes.len() < end {
            return Err(CodecError::Truncated);
        }
        let body = bytes.slice(ENVELOPE_HEADER_LEN..end);
        if crc32c::crc32c_append(crc32c::crc32c(&checked), &body) != checksum {
            return Err(CodecError::Checksum);
        }
        bytes.advance(end);
        Ok((request, Self { kind, version, flags, body }))
    }
}

/// Encodes a frozen struct with `bincode` 2, variable-length integers.
pub fn encode_body<T: Serialize>(body: &T) -> Bytes {
    // Writing to memory fails only for types that bincode cannot write at all; the golden tests write every
    // one of ours.
    bincode::serde::encode_to_vec(body, bincode::config::standard()).map(Bytes::from).unwrap_or_default()
}

/// Most bytes that one body may claim to hold: a false length must not make the node reserve all memory.
const MAX_BODY_BYTES: usize = 64 << 20;

/// Decodes a frozen struct; bytes left over are an error.
pub fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    let config = bincode::config::standard().with_limit::<MAX_BODY_BYTES>();
    let (value, read) = bincode::serde::decode_from_slice(body, config)
        .map_err(|error| CodecError::Body(error.to_string()))?;
    if read == body.len() {
        Ok(value)
    } else {
        Err(CodecError::Body(format!("{} bytes left over", body.len() - read)))
    }
}

/// A command with the request it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submitted<C> {
    /// The same for every repeat of one request.
    pub request: RequestId,
    /// What to do.
    pub command: C,
}

/// The envelope kind that opens every entry.
const KIND_BATCH: Kind = 1;

#[derive(Serialize, Deserialize)]
struct HeaderV1 {
    now: Timestamp,
    count: u32,
}

/// A decoded entry. `None` marks a command that was skipped as ignorable.
#[derive(Clone, Debug)]
pub struct Batch<C> {
    /// The leader's time when the entry was proposed.
    pub now: Timestamp,
    /// The commands, in order.
    pub commands: Vec<Option<Submitted<C>>>,
}

/// Encodes an entry.
pub fn encode_batch<C: Command>(now: Timestamp, commands: &[Submitted<C>]) -> Bytes {
    let mut out = BytesMut::new();
    let header = HeaderV1 { now, count: u32::try_from(commands.len()).unwrap_or(u32::MAX) };
    Envelope::required(KIND_BATCH, 1, &header).write(RequestId(Uuid::nil()), &mut out);

    for submitted in commands {
        submitted.command.encode().write(submitted.request, &mut out);
    }
    out.freeze()
}

/// Approximate size of an entry once it is decoded. What is unreadable does not count: [`decode_batch`]
/// reports it.
pub fn decoded_batch_size<C: Command>(mut bytes: Bytes) -> usize {
    std::iter::from_fn(|| Envelope::read(&mut bytes).ok())
        .map(|(_, envelope)| ENVELOPE_HEADER_LEN + C::decoded_size(&envelope))
        .sum()
}

/// Decodes an entry.
pub fn decode_batch<C: Command>(mut bytes: Bytes) -> Result<Batch<C>, CodecError> {
    let (_, envelope) = Envelope::read(&mut bytes)?;
    if (envelope.kind, envelope.version) != (KIND_BATCH, 1) {
        return Err(CodecError::Unknown { kind: envelope.kind, version: envelope.version });
    }
    let header: HeaderV1 = decode_body(&envelope.body)?;
    let mut commands = Vec::new();
    while !bytes.is_empty() {
        let (request, envelope) = Envelope::read(&mut bytes)?;
        commands.push(match C::decode(envelope)? {
            Decoded::Value(command) => Some(Submitted { request, command }),
            Decoded::Ignorable => None,
        });
    }
    if commands.len() != header.count as usize {
        return Err(CodecError::Truncated);
    }
    Ok(Batch { now: header.now, commands })
}
