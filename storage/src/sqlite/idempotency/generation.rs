//! The hash index of a range of idempotency keys, and its stored form. Pure.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use xorf::{Filter as _, Xor16};

use crate::sqlite::table::idempotency::ScopedKey;

/// The average, with which a bucket takes a fifth of a page.
const KEYS_PER_BUCKET: usize = 64;
/// An entry of a bucket: the [tag](KeyHash::tag) of a key, and the number of its row, little-endian.
const ENTRY_LEN: usize = 4 + 8;

/// The hash of a caller and its key. It is cryptographic, so that no caller can give many keys the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of((caller, key): &ScopedKey) -> Self {
        Self::of_bytes(caller.as_bytes(), key.as_bytes())
    }

    pub(super) fn of_bytes(caller: &[u8], key: &[u8]) -> Self {
        let length = (caller.len() as u64).to_le_bytes();
        let digest = Sha256::new().chain_update(length).chain_update(caller).chain_update(key).finalize();

        let [a, b, c, d, e, f, g, h, ..]: [u8; 32] = digest.into();
        Self(u64::from_le_bytes([a, b, c, d, e, f, g, h]))
    }

    /// The upper half chooses the bucket, so that sorted hashes fill one bucket after the other.
    const fn bucket(self, buckets: u32) -> u32 {
        (((self.0 >> 32) * buckets as u64) >> 32) as u32
    }

    /// The lower half, which the bucket holds.
    const fn tag(self) -> [u8; 4] {
        (self.0 as u32).to_le_bytes()
    }
}

/// The newest keys, each with the number of its row.
#[derive(Default)]
pub(super) struct OpenGeneration(BTreeSet<(KeyHash, i64)>);

impl OpenGeneration {
    pub(super) fn insert(&mut self, hash: KeyHash, seq: i64) {
        self.0.insert((hash, seq));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The rows whose keys have this hash.
    pub(super) fn candidates(&self, hash: KeyHash) -> impl Iterator<Item = i64> {
        self.0.range((hash, i64::MIN)..=(hash, i64::MAX)).map(|(_, seq)| *seq)
    }

    /// `None` if it is empty.
    pub(super) fn seal(self) -> Option<(Generation, Vec<(BucketId, Bucket)>)> {
        let first_seq = self.0.iter().map(|(_, seq)| *seq).min()?;
        let last_seq = self.0.iter().map(|(_, seq)| *seq).max()?;
        let bucket_count = u32::try_from(self.len().div_ceil(KEYS_PER_BUCKET)).unwrap_or(u32::MAX);

        let mut entries = self.0.iter().peekable();
        let buckets = (0..bucket_count).map(|number| {
            let mut bytes = Vec::new();
            while let Some((hash, seq)) = entries.next_if(|(hash, _)| hash.bucket(bucket_count) == number) {
                bytes.extend(hash.tag());
                bytes.extend(seq.to_le_bytes());
            }
            (BucketId { first_seq, number }, Bucket(bytes))
        });
        let buckets = buckets.collect();

        // A filter takes each hash only once.
        let mut hashes: Vec<u64> = self.0.iter().map(|(hash, _)| hash.0).collect();
        hashes.dedup();

        Some((Generation { first_seq, last_seq, bucket_count, filter: Xor16::from(hashes) }, buckets))
    }
}

/// What stays in memory of the index of the rows from `first_seq` to `last_seq`.
pub(in crate::sqlite) struct Generation {
    pub(in crate::sqlite) first_seq: i64,
    pub(in crate::sqlite) last_seq: i64,
    pub(in crate::sqlite) bucket_count: u32,
    /// Takes 2.5 bytes for each key, and passes one in 65,536 others.
    filter: Xor16,
}

impl Generation {
    /// `filter` is from [`Self::filter_bytes`].
    pub(in crate::sqlite) fn from_parts(
        first_seq: i64,
        last_seq: i64,
        bucket_count: u32,
        filter: &[u8],
    ) -> Option<Self> {
        let (seed, rest) = filter.split_first_chunk()?;
        let fingerprints: Box<[u16]> = rest.as_chunks().0.iter().copied().map(u16::from_le_bytes).collect();

        let block_length = fingerprints.len() / 3;
        let filter = Xor16 { seed: u64::from_le_bytes(*seed), block_length, fingerprints };
        Some(Self { first_seq, last_seq, bucket_count, filter })
    }

    /// The seed of the filter and its three blocks of fingerprints, little-endian.
    pub(in crate::sqlite) fn filter_bytes(&self) -> Vec<u8> {
        let fingerprints = self.filter.fingerprints.iter().flat_map(|fingerprint| fingerprint.to_le_bytes());
        self.filter.seed.to_le_bytes().into_iter().chain(fingerprints).collect()
    }

    pub(super) fn may_contain(&self, hash: KeyHash) -> bool {
        self.filter.contains(&hash.0)
    }

    pub(super) const fn bucket_id(&self, hash: KeyHash) -> BucketId {
        BucketId { first_seq: self.first_seq, number: hash.bucket(self.bucket_count) }
    }
}

/// Names a bucket of the generation that begins at `first_seq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::sqlite) struct BucketId {
    pub(in crate::sqlite) first_seq: i64,
    pub(in crate::sqlite) number: u32,
}

/// The entries of a range of hashes.
pub(in crate::sqlite) struct Bucket(pub(in crate::sqlite) Vec<u8>);

impl Bucket {
    /// The rows whose keys may have this hash.
    pub(super) fn candidates(&self, hash: KeyHash) -> impl Iterator<Item = i64> {
        let (entries, _) = self.0.as_chunks::<ENTRY_LEN>();
        entries.iter().filter_map(move |entry| {
            let seq = entry.strip_prefix(&hash.tag())?;
            seq.try_into().ok().map(i64::from_le_bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: i64) -> KeyHash {
        KeyHash::of(&("caller".to_owned(), number.to_string()))
    }

    fn sealed(seqs: std::ops::Range<i64>) -> (Generation, Vec<(BucketId, Bucket)>) {
        OpenGeneration(seqs.map(|seq| (hash(seq), seq)).collect()).seal().unwrap()
    }

    #[test]
    fn a_stored_generation_leads_to_each_of_its_keys_and_hardly_any_other_passes_its_filter() {
        for count in [1, 2, 64, 65, 10_000] {
            let (generation, buckets) = sealed(7..7 + count);
            let Generation { first_seq, last_seq, bucket_count, .. } = generation;
            assert_eq!((first_seq, last_seq), (7, 6 + count));

            let filter = generation.filter_bytes();
            let read = Generation::from_parts(first_seq, last_seq, bucket_count, &filter).unwrap();
            for seq in first_seq..=last_seq {
                let (_, bucket) = buckets.iter().find(|(id, _)| *id == read.bucket_id(hash(seq))).unwrap();
                assert!(read.may_contain(hash(seq)));
                assert_eq!(Vec::from_iter(bucket.candidates(hash(seq))), [seq]);
            }

            assert!((-10_000..0).filter(|other| read.may_contain(hash(*other))).count() <= 2);
            assert!(filter.len() as i64 <= 100 + count * 5 / 2, "{} bytes", filter.len());
        }
    }

    #[test]
    fn keys_with_the_same_hash_are_all_candidates() {
        let open = OpenGeneration([(hash(0), 1), (hash(0), 2), (hash(1), 3)].into());
        assert_eq!(Vec::from_iter(open.candidates(hash(0))), [1, 2]);

        let (generation, buckets) = open.seal().unwrap();
        assert!(generation.may_contain(hash(0)));
        assert_eq!(Vec::from_iter(buckets[0].1.candidates(hash(0))), [1, 2]);
    }

    /// If another version of the library hashed differently, repeats would pass as new.
    #[test]
    fn hashes_filters_and_buckets_keep_their_stored_form() {
        let (generation, buckets) = sealed(0..1_000);
        let bytes: Vec<u8> = buckets.into_iter().flat_map(|(_, bucket)| bucket.0).collect();

        assert_eq!(hash(1), KeyHash(0x4643_C881_A602_3CB3));
        assert_eq!(
            [crc32c::crc32c(&generation.filter_bytes()), crc32c::crc32c(&bytes)],
            [1_975_422_091, 3_727_802_543]
        );
    }
}
