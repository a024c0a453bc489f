//! Stored ids and fingerprints that are made from a strong hash.

use sha2::{Digest, Sha256};
use uuid::{Builder, Uuid};

/// The first bytes of the SHA-256 of `parts`, each with its length. Stored ids depend on it.
pub(crate) fn hash_parts<const N: usize>(parts: &[impl AsRef<[u8]>]) -> [u8; N] {
    let mut hash = Sha256::new();
    for part in parts.iter().map(AsRef::as_ref) {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    let mut bytes = [0; N];
    bytes.iter_mut().zip(hash.finalize()).for_each(|(to, from)| *to = from);
    bytes
}

/// The id of a row that leads from a key to an archived transaction or saga. It is a UUIDv5, so it is never
/// the id of one of those. The hash is a strong one, because callers choose their keys: nobody may find one
/// that leads to the id of another caller's key. Archives hold these ids, so never change how they are made.
pub(crate) fn archive_key_id(parts: &[&str]) -> Uuid {
    Builder::from_sha1_bytes(hash_parts(parts)).into_uuid()
}
