//! Ids of transactions. They carry the proof that this cluster issued them, so that "never issued" and
//! "forgotten" are told apart without keeping anything.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::digest::archive_key_id;
use crate::hash::StableHash;
use crate::id::{IdError, parse_id};

/// A transaction: a UUIDv8 (RFC 9562) of the log index of its first entry (48 bits), a nonce (32 bits) and a
/// proof over both that is keyed with the cluster's id (42 bits). Ids sort by the order in which they were
/// issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TransactionId(pub Uuid);

const INDEX_BITS: u32 = 48;
const PROOF_BITS: u32 = 42;
/// The part of the nonce that stands before the variant; the other 20 bits follow it.
const NONCE_HIGH_BITS: u32 = 12;
const NONCE_LOW_BITS: u32 = 20;
const VERSION: u128 = 0x8;
const VARIANT: u128 = 0b10;

const fn low_bits(value: u128, bits: u32) -> u128 {
    value & ((1 << bits) - 1)
}

impl TransactionId {
    /// The id of the transaction that begins at log index `index`. `nonce` tells apart those that begin in
    /// one entry, and those of an index that came twice since the cluster was recovered.
    #[must_use]
    pub fn issue(cluster: u128, index: u64, nonce: u32) -> Self {
        let nonce = u128::from(nonce);
        let head = low_bits(u128::from(index), INDEX_BITS) << 80;
        let middle = (VERSION << 76) | ((nonce >> NONCE_LOW_BITS) << 64);
        let tail = (VARIANT << 62) | (low_bits(nonce, NONCE_LOW_BITS) << PROOF_BITS);
        let open = head | middle | tail;
        Self(Uuid::from_u128(open | proof(cluster, open)))
    }

    /// Under this id, the archive finds the transaction that `owner` began with the idempotency key `key`.
    #[must_use]
    pub fn from_key(owner: &str, key: &str) -> Self {
        Self(archive_key_id(&[owner, key]))
    }

    /// Log index of the entry with which it began.
    #[must_use]
    pub fn index(self) -> u64 {
        u64::try_from(self.0.as_u128() >> (128 - INDEX_BITS)).unwrap_or(u64::MAX)
    }

    /// Whether this cluster issued it, some time.
    #[must_use]
    pub fn was_issued_by(self, cluster: u128) -> bool {
        let bits = self.0.as_u128();
        let open = bits & !low_bits(u128::MAX, PROOF_BITS);
        let version = low_bits(bits >> 76, 4);
        let variant = low_bits(bits >> 62, 2);
        version == VERSION && variant == VARIANT && low_bits(bits, PROOF_BITS) == proof(cluster, open)
    }
}

fn proof(cluster: u128, open: u128) -> u128 {
    let hash = StableHash::default().bytes(&cluster.to_le_bytes()).bytes(&open.to_le_bytes()).finish();
    low_bits(u128::from(hash), PROOF_BITS)
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for TransactionId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_id(text, "transactions begin").map(Self)
    }
}

const _: () = assert!(INDEX_BITS + NONCE_HIGH_BITS + NONCE_LOW_BITS + PROOF_BITS + 4 + 2 == 128);

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: u128 = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;

    #[test]
    fn an_id_proves_who_issued_it() {
        for (index, nonce) in [(1, 0), (70_000, u32::MAX), ((1 << 48) - 1, 0x8000_0001)] {
            let id = TransactionId::issue(CLUSTER, index, nonce);
            assert_eq!(id.0.get_version_num(), 8);
            assert_eq!(id.0.get_variant(), uuid::Variant::RFC4122);
            assert_eq!(id.index(), index);
            assert!(id.was_issued_by(CLUSTER));
            assert!(!id.was_issued_by(CLUSTER + 1));
            for bit in 0..128 {
                let other = TransactionId(Uuid::from_u128(id.0.as_u128() ^ (1 << bit)));
                assert!(!other.was_issued_by(CLUSTER), "bit {bit}");
            }
        }
    }

    #[test]
    fn ids_sort_by_their_index_and_differ_by_chance() {
        let id = |index, nonce| TransactionId::issue(CLUSTER, index, nonce);
        assert!(id(1, u32::MAX) < id(2, 0));
        assert_ne!(id(1, 1), id(1, 1 << 20));
    }

    #[test]
    fn the_id_derived_from_a_key_is_stable_and_does_not_pass_as_an_issued_one() {
        let id = TransactionId::from_key("shop", "order-7");
        // Computed separately: the start of the SHA-256 of both texts, each after its length.
        assert_eq!(id.to_string(), "7d652f3a-9467-51c8-9151-71de1e811c31");
        assert_eq!(id.0.get_version_num(), 5);
        assert!(!id.was_issued_by(CLUSTER));
        assert_ne!(id, TransactionId::from_key("shopo", "rder-7"));
    }
}
