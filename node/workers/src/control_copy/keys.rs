//! Encrypts the records of the copy.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;
use bytes::Bytes;
use hub_core::port::EncryptedRecord;
use uuid::Uuid;

/// The keys that are derived from one secret of the cluster.
pub struct CopyKey {
    ids: hmac::Key,
    cipher: LessSafeKey,
}

impl CopyKey {
    /// Derives them.
    ///
    /// # Errors
    /// The cryptographic library fails.
    pub fn new(secret: &[u8]) -> Result<Self, Unspecified> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let derive = |purpose: &str| hmac::sign(&secret, purpose.as_bytes());

        let cipher =
            UnboundKey::new(&AES_256_GCM_SIV, derive("message-hub control copy cipher v1").as_ref())?;
        Ok(Self {
            ids: hmac::Key::new(hmac::HMAC_SHA256, derive("message-hub control copy ids v1").as_ref()),
            cipher: LessSafeKey::new(cipher),
        })
    }

    /// Under another key, each record has another id. So a leader with a new key writes all of them again.
    pub(super) fn id(&self, record: &[u8]) -> Uuid {
        Uuid::from_bytes(prefix(hmac::sign(&self.ids, record).as_ref()))
    }

    /// `id` must be that of the record.
    pub(super) fn encrypt(&self, id: Uuid, record: &[u8]) -> Result<EncryptedRecord, Unspecified> {
        let mut bytes = record.to_vec();
        self.cipher.seal_in_place_append_tag(nonce(id), Aad::from(id.as_bytes()), &mut bytes)?;
        Ok(EncryptedRecord { id, bytes })
    }

    /// `None` if the record was encrypted with another key, or is damaged.
    #[must_use]
    pub fn decrypt(&self, record: &EncryptedRecord) -> Option<Bytes> {
        let mut bytes = record.bytes.clone();
        let aad = Aad::from(record.id.as_bytes());
        let length = self.cipher.open_in_place(nonce(record.id), aad, &mut bytes).ok()?.len();

        bytes.truncate(length);
        Some(bytes.into())
    }
}

/// Only equal records share a nonce, short of a collision of 96 bits, which GCM-SIV tolerates.
fn nonce(id: Uuid) -> Nonce {
    Nonce::assume_unique_for_key(prefix::<NONCE_LEN>(id.as_bytes()))
}

fn prefix<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.first_chunk().copied().unwrap_or([0; N])
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: &[u8] = b"whsec_secret";

    fn encrypted(secret: &[u8]) -> EncryptedRecord {
        let key = CopyKey::new(secret).unwrap();
        key.encrypt(key.id(RECORD), RECORD).unwrap()
    }

    #[test]
    fn only_its_key_decrypts_a_record_and_only_under_its_id() {
        let key = CopyKey::new(b"one").unwrap();

        assert_eq!(key.decrypt(&encrypted(b"one")).unwrap(), RECORD);
        assert_eq!(key.decrypt(&encrypted(b"other")), None);
        assert_eq!(key.decrypt(&EncryptedRecord { id: Uuid::max(), ..encrypted(b"one") }), None);
    }

    #[test]
    fn the_stored_format_is_fixed() {
        let EncryptedRecord { id, bytes } = encrypted(b"one");
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();

        assert_eq!(id.to_string(), "4038745b-52e8-b830-dc10-6bbd9af08cd1");
        assert_eq!(hex.concat(), "504e85a57dceeaa73b48e61def819a48b19e3aeddb56a814f1a5953d");
    }
}
