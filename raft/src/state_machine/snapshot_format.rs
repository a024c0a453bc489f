//! Snapshot files of in-memory machines:
//! `magic 8 | index u64 | opaque length u32 | body length u64 | CRC32C u32 | opaque | body`, big-endian; the
//! checksum covers everything else.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hub_core::port::AppliedMark;

const MAGIC: &[u8; 8] = b"MHSNAP\x00\x01";
const HEADER_SIZE: usize = 8 + 8 + 4 + 8 + 4;

/// Why a snapshot file is damaged.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Damaged(&'static str);

/// Encodes a snapshot file.
pub(super) fn encode(mark: &AppliedMark, body: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_SIZE + mark.opaque.len() + body.len());
    out.put_slice(MAGIC);
    out.put_u64(mark.index);
    out.put_u32(u32::try_from(mark.opaque.len()).unwrap_or(u32::MAX));
    out.put_u64(body.len() as u64);
    let checksum = crc32c::crc32c(&out);
    let checksum = crc32c::crc32c_append(checksum, &mark.opaque);
    out.put_u32(crc32c::crc32c_append(checksum, body));
    out.put_slice(&mark.opaque);
    out.put_slice(body);
    out.freeze()
}

/// Reverses [`encode`].
pub(super) fn decode(mut bytes: Bytes) -> Result<(AppliedMark, Bytes), Damaged> {
    if bytes.len() < HEADER_SIZE {
        return Err(Damaged("file is too short"));
    }
    let mut header = bytes.split_to(HEADER_SIZE);
    let checksum = crc32c::crc32c(&header.slice(..HEADER_SIZE - 4));
    if header.split_to(8) != MAGIC.as_slice() {
        return Err(Damaged("file is not a snapshot"));
    }
    let index = header.get_u64();
    let opaque_length = header.get_u32() as usize;
    let body_length = usize::try_from(header.get_u64()).unwrap_or(usize::MAX);
    let expected = header.get_u32();
    if opaque_length.checked_add(body_length) != Some(bytes.len()) {
        return Err(Damaged("file length does not match its header"));
    }
    if crc32c::crc32c_append(checksum, &bytes) != expected {
        return Err(Damaged("checksum does not match"));
    }
    let opaque = bytes.split_to(opaque_length);
    Ok((AppliedMark { index, opaque }, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_is_frozen_and_every_flipped_byte_is_found() {
        let mark = AppliedMark { index: 258, opaque: Bytes::from_static(b"op") };
        let bytes = encode(&mark, b"body");
        assert_eq!(
            &bytes[..28],
            b"MHSNAP\x00\x01\x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x04"
        );
        assert_eq!(&bytes[32..], b"opbody");
        let (read, body) = decode(bytes.clone()).unwrap();
        assert_eq!((read, &body[..]), (mark, b"body".as_slice()));
        for at in 0..bytes.len() {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 0x10;
            assert!(decode(flipped.into()).is_err(), "byte {at}");
        }
        assert!(decode(bytes.slice(..bytes.len() - 1)).is_err());
    }
}
