//! The checksum with which rows show that they are intact.

/// A running CRC32C over fields. Texts count with their length.
pub(super) struct Checksum(pub(super) u32);

impl Checksum {
    pub(super) fn new() -> Self {
        Self(0)
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0 = crc32c::crc32c_append(self.0, bytes);
        self
    }

    pub(super) fn int(&mut self, value: i64) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }

    pub(super) fn option(&mut self, value: Option<i64>) -> &mut Self {
        match value {
            Some(value) => self.bytes(&[1]).int(value),
            None => self.bytes(&[0]),
        }
    }

    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        self.int(i64::try_from(text.len()).unwrap_or(i64::MAX)).bytes(text.as_bytes())
    }
}
