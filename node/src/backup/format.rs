//! The file of a backup: `MHBACKUP | version u32`, then frames: `kind u8 | length u32 | content`, big-endian.
//! The first frame is the header, the last one the SHA-256 of everything before its content. Each part begins
//! with a frame that gives its name and length. Frames with its bytes follow; they may be empty while there
//! is nothing to send yet.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use hub_core::port::{AppliedMark, Group};
use hub_core::time::{Moment, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::hex;

const MAGIC: &[u8; 8] = b"MHBACKUP";
/// How compressed files begin, each with the program that decompresses it.
const COMPRESSORS: [(&[u8], &str); 4] =
    [(b"\x1f\x8b", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];
/// The version that this program writes, and the newest that it reads.
pub(super) const VERSION: u32 = 1;
/// The most bytes in one frame.
pub(super) const MAX_FRAME_LEN: usize = 1 << 20;
const CHECKSUM_LEN: usize = 32;

const FRAME_HEADER: u8 = b'H';
const FRAME_PART: u8 = b'P';
const FRAME_DATA: u8 = b'D';
const FRAME_FAILED: u8 = b'F';
const FRAME_END: u8 = b'E';

/// The description of a backup. Later versions may add fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of the hub that made it.
    pub hub: String,
    pub cluster: Uuid,
    pub generation: u64,
    /// The date when it began.
    pub at: Timestamp,
    /// The same moment in the cluster's time, if that differs: see [`Moment`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// The groups whose state follows, in this order.
    pub holds: Vec<GroupName>,
    /// Where the messages are, if they are not in it.
    pub database: Option<DatabasePosition>,
}

impl Header {
    /// Describes a backup that begins now and is still empty.
    #[must_use]
    pub(super) fn new(now: Moment, hub: &str, cluster: Uuid, generation: u64) -> Self {
        let time = (now.time != now.date).then_some(now.time);
        let hub = hub.to_owned();
        let holds = Vec::new();
        Self { hub, cluster, generation, at: now.date, time, holds, database: None }
    }

    /// When it began, in the cluster's time.
    #[must_use]
    pub(super) fn cluster_time(&self) -> Timestamp {
        self.time.unwrap_or(self.at)
    }
}

/// A state of a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabasePosition {
    pub id: Uuid,
    /// The server's version.
    pub server: String,
    /// The server's time.
    pub at: Timestamp,
    /// How far it had written its log: `pg_current_wal_lsn()`. Empty if the server refused that: earlier
    /// versions require the field.
    pub wal: String,
    /// On which timeline.
    pub timeline: u32,
}

/// The name of a group, as written in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupName {
    /// Services, secrets, breakers, transactions.
    Control,
    Messages,
}

impl From<GroupName> for Group {
    fn from(name: GroupName) -> Self {
        match name {
            GroupName::Control => Self::Control,
            GroupName::Messages => Self::Messages,
        }
    }
}

/// The state of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub name: GroupName,
    /// Length in bytes.
    pub bytes: u64,
    /// The last log entry that it includes.
    pub index: u64,
    /// The rest of the mark.
    #[serde(with = "hex")]
    pub mark: Bytes,
}

impl Part {
    /// The mark of the state.
    #[must_use]
    pub fn applied(&self) -> AppliedMark {
        AppliedMark { index: self.index, opaque: self.mark.clone() }
    }
}

/// Why a file is not a usable backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// It does not begin like a backup.
    #[error("this is not a backup of message-hub, or it is still encrypted or in an archive")]
    NotABackup,
    /// This program has compressed it.
    #[error(
        "the file is compressed with {0}: decompress it first, or pipe `{0} -dc FILE` in and name `-` as the file"
    )]
    Compressed(&'static str),
    /// A newer version wrote it.
    #[error(
        "the backup has format {0}, this version knows {VERSION}: use the message-hub that made it, or a newer one"
    )]
    NewerVersion(u32),
    /// It ends too early.
    #[error("the backup is cut off: its end is missing")]
    Truncated,
    /// Something in it was changed.
    #[error("the backup is damaged: {0}")]
    Corrupt(String),
    /// The node could not finish it.
    #[error("the node could not finish the backup: {0}")]
    Unfinished(String),
}

/// Writes the pieces of a backup.
pub(super) struct Encoder(Context);

impl Encoder {
    /// Begins a backup. Returns its first piece.
    #[must_use]
    pub(super) fn begin(header: &Header) -> (Self, Bytes) {
        let mut encoder = Self(Context::new(&SHA256));
        let mut start = BytesMut::from(MAGIC.as_slice());
        start.put_u32(VERSION);
        encoder.0.update(&start);
        start.unsplit(BytesMut::from(encoder.json(FRAME_HEADER, header)));
        (encoder, start.freeze())
    }

    /// A part begins.
    pub(super) fn part(&mut self, part: &Part) -> Bytes {
        self.json(FRAME_PART, part)
    }

    /// At most [`MAX_FRAME_LEN`] bytes of the part. They may be none, which shows the reader that the work
    /// continues.
    pub(super) fn data(&mut self, bytes: &[u8]) -> Bytes {
        self.frame(FRAME_DATA, bytes)
    }

    /// Ends a backup that cannot be finished.
    #[must_use]
    pub(super) fn fail(mut self, reason: &str) -> Bytes {
        self.frame(FRAME_FAILED, reason.as_bytes())
    }

    /// Ends a complete backup.
    #[must_use]
    pub(super) fn end(mut self) -> Bytes {
        let head = frame_prefix(FRAME_END, CHECKSUM_LEN);
        self.0.update(&head);
        let mut end = BytesMut::from(head.as_slice());
        end.put_slice(self.0.finish().as_ref());
        end.freeze()
    }

    fn json(&mut self, kind: u8, content: &impl Serialize) -> Bytes {
        // Plain structs of texts and numbers: writing them to memory cannot fail.
        self.frame(kind, &serde_json::to_vec(content).unwrap_or_default())
    }

    fn frame(&mut self, kind: u8, content: &[u8]) -> Bytes {
        let mut frame = BytesMut::with_capacity(5 + content.len());
        frame.put_slice(&frame_prefix(kind, content.len()));
        frame.put_slice(content);
        self.0.update(&frame);
        frame.freeze()
    }
}

fn frame_prefix(kind: u8, length: usize) -> [u8; 5] {
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [kind, a, b, c, d]
}

/// The pieces of a backup, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// First.
    Header(Header),
    /// A part begins.
    Part(Part),
    /// Some of its bytes.
    Data(Bytes),
}

/// Reads a backup as it arrives. Do not rely on any of it before [`Decoder::finish`] has succeeded.
pub struct Decoder {
    checksum: Context,
    buffer: BytesMut,
    header: Option<Header>,
    /// The parts that have begun, and the rest of the last one.
    parts: Vec<GroupName>,
    remaining: u64,
    started: bool,
    ended: bool,
}

impl Default for Decoder {
    fn default() -> Self {
        Self {
            checksum: Context::new(&SHA256),
            buffer: BytesMut::new(),
            header: None,
            parts: Vec::new(),
            remaining: 0,
            started: false,
            ended: false,
        }
    }
}

fn corrupt(what: &str) -> FormatError {
    FormatError::Corrupt(what.to_owned())
}

impl Decoder {
    /// Adds bytes that have arrived. Then call [`Self::next_item`] until it returns `None`.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next item; `None` if it needs more bytes.
    ///
    /// # Errors
    /// The file is not a usable backup.
    pub fn next_item(&mut self) -> Result<Option<Item>, FormatError> {
        if !self.started && !self.start()? {
            return Ok(None);
        }
        loop {
            if self.ended && !self.buffer.is_empty() {
                return Err(corrupt("something follows its end"));
            }
            let Some((kind, content)) = self.next_frame()? else { return Ok(None) };
            if let Some(item) = self.decode_frame(kind, content)? {
                return Ok(Some(item));
            }
        }
    }

    /// Call this at the end of the file. Returns the header.
    ///
    /// # Errors
    /// It was cut off.
    pub fn finish(self) -> Result<Header, FormatError> {
        self.header.filter(|_| self.ended).ok_or(FormatError::Truncated)
    }

    /// The magic and the version; false if they are not there yet.
    fn start(&mut self) -> Result<bool, FormatError> {
        let seen = self.buffer.len().min(MAGIC.len());
        if self.buffer.get(..seen) != MAGIC.get(..seen) {
            let compressor = COMPRESSORS.iter().find(|(magic, _)| self.buffer.starts_with(magic));
            return Err(compressor.map_or(FormatError::NotABackup, |(_, name)| FormatError::Compressed(name)));
        }
        if self.buffer.len() < MAGIC.len() + 4 {
            return Ok(false);
        }
        let start = self.buffer.split_to(MAGIC.len() + 4);
        self.checksum.update(&start);
        match start.clone().split_off(MAGIC.len()).get_u32() {
            VERSION => self.started = true,
            newer if newer > VERSION => return Err(FormatError::NewerVersion(newer)),
            _ => return Err(corrupt("its version is invalid")),
        }
        Ok(true)
    }

    /// A whole frame.
    fn next_frame(&mut self) -> Result<Option<(u8, Bytes)>, FormatError> {
        let Some(mut head) = self.buffer.get(..5) else { return Ok(None) };
        let kind = head.get_u8();
        let length = head.get_u32() as usize;
        if length > MAX_FRAME_LEN {
            return Err(corrupt("a frame is too long"));
        }
        if self.buffer.len() < 5 + length {
            return Ok(None);
        }
        let frame = self.buffer.split_to(5 + length).freeze();
        // The last frame holds the sum of all before it, and of its own head.
        self.checksum.update(if kind == FRAME_END { frame.get(..5).unwrap_or_default() } else { &frame });
        Ok(Some((kind, frame.slice(5..))))
    }

    fn decode_frame(&mut self, kind: u8, content: Bytes) -> Result<Option<Item>, FormatError> {
        match (kind, &self.header) {
            (FRAME_HEADER, None) => {
                let header: Header = json(&content)?;
                self.header = Some(header.clone());
                Ok(Some(Item::Header(header)))
            }
            (FRAME_PART, Some(header)) => {
                let part: Part = json(&content)?;
                if self.remaining > 0 || header.holds.get(self.parts.len()) != Some(&part.name) {
                    return Err(corrupt("a part is not where it belongs"));
                }
                self.parts.push(part.name);
                self.remaining = part.bytes;
                Ok(Some(Item::Part(part)))
            }
            (FRAME_DATA, Some(_)) => {
                let missing = self.remaining.checked_sub(content.len() as u64);
                self.remaining = missing.ok_or_else(|| corrupt("a part is longer than it says"))?;
                Ok((!content.is_empty()).then_some(Item::Data(content)))
            }
            (FRAME_FAILED, Some(_)) => {
                Err(FormatError::Unfinished(String::from_utf8_lossy(&content).into_owned()))
            }
            (FRAME_END, Some(header)) => {
                if self.remaining > 0 || header.holds != self.parts {
                    return Err(corrupt("a part is missing"));
                }
                if self.checksum.clone().finish().as_ref() != content.as_ref() {
                    return Err(corrupt("its checksum does not match"));
                }
                self.ended = true;
                Ok(None)
            }
            _ => Err(corrupt("a frame is of an unknown kind")),
        }
    }
}

fn json<T: DeserializeOwned>(content: &[u8]) -> Result<T, FormatError> {
    serde_json::from_slice(content).map_err(|error| FormatError::Corrupt(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        let now = Moment::without_offset(Timestamp::from_millis(1_800_000_000_000));
        let holds = vec![GroupName::Control, GroupName::Messages];
        Header { holds, ..Header::new(now, "0.2.0", Uuid::from_u128(7), 2) }
    }

    fn part(name: GroupName, bytes: u64) -> Part {
        Part { name, bytes, index: 300, mark: Bytes::from_static(b"\x00\xff") }
    }

    /// A whole backup, and where each piece of it ends.
    fn whole() -> (Vec<u8>, Vec<usize>) {
        let (mut encoder, start) = Encoder::begin(&header());
        let pieces = [
            start,
            encoder.part(&part(GroupName::Control, 3)),
            encoder.data(b"abc"),
            encoder.data(b""),
            encoder.part(&part(GroupName::Messages, 5)),
            encoder.data(b"de"),
            encoder.data(b"fgh"),
            encoder.end(),
        ];
        let ends = pieces.iter().scan(0, |end, piece| {
            *end += piece.len();
            Some(*end)
        });
        let ends = ends.collect();
        (pieces.concat(), ends)
    }

    fn read(bytes: &[u8], at_once: usize) -> Result<(Header, Vec<Item>), FormatError> {
        let mut decoder = Decoder::default();
        let mut items = Vec::new();
        for some in bytes.chunks(at_once) {
            decoder.feed(some);
            while let Some(item) = decoder.next_item()? {
                items.push(item);
            }
        }
        Ok((decoder.finish()?, items))
    }

    #[test]
    fn what_was_written_is_read_in_pieces_of_any_size() {
        let (whole, _) = whole();
        let data = |bytes: &'static [u8]| Item::Data(Bytes::from_static(bytes));
        let expected = [
            Item::Header(header()),
            Item::Part(part(GroupName::Control, 3)),
            data(b"abc"),
            Item::Part(part(GroupName::Messages, 5)),
            data(b"de"),
            data(b"fgh"),
        ];
        for at_once in [1, 7, whole.len()] {
            let (found, items) = read(&whole, at_once).unwrap();
            assert_eq!(
                (found, items.as_slice()),
                (header(), expected.as_slice()),
                "{at_once} bytes at a time"
            );
        }
        assert_eq!(&whole[..12], b"MHBACKUP\x00\x00\x00\x01");
    }

    #[test]
    fn a_backup_has_the_true_date_where_the_cluster_was_founded_a_day_ahead() {
        let date = Timestamp::from_millis(1_800_000_000_000);
        let now = Moment { time: date.plus(std::time::Duration::from_secs(86_400)), date };
        let text = serde_json::to_string(&Header::new(now, "0.2.0", Uuid::nil(), 1)).unwrap();
        assert!(text.contains(r#""at":"2027-01-15T08:00:00.000Z""#), "{text}");
        // The restored state is in the cluster's time.
        assert_eq!(serde_json::from_str::<Header>(&text).unwrap().cluster_time(), now.time);

        let usual = serde_json::to_string(&header()).unwrap();
        assert!(!usual.contains("time"), "earlier versions wrote only the date: {usual}");
        assert_eq!(serde_json::from_str::<Header>(&usual).unwrap().cluster_time(), date);
    }

    #[test]
    fn a_cut_is_found_wherever_it_is() {
        let (whole, _) = whole();
        for cut in 0..whole.len() {
            assert_eq!(read(&whole[..cut], 64), Err(FormatError::Truncated), "at {cut}");
        }
    }

    #[test]
    fn a_missing_a_second_and_a_changed_piece_are_found() {
        let (whole, ends) = whole();
        let mut from = 0;
        for end in ends {
            let without = [&whole[..from], &whole[end..]].concat();
            assert!(read(&without, 64).is_err(), "without {from} to {end}");
            let twice = [&whole[..end], &whole[from..]].concat();
            assert!(read(&twice, 64).is_err(), "{from} to {end} twice");
            from = end;
        }
        for at in 0..whole.len() {
            for bit in [0x01, 0x10, 0x80] {
                let mut flipped = whole.clone();
                flipped[at] ^= bit;
                assert!(read(&flipped, 64).is_err(), "bit {bit:#x} of byte {at}");
            }
        }
    }

    #[test]
    fn others_files_and_newer_ones_are_told_apart() {
        let (mut newer, _) = whole();
        newer[11] = 2;
        assert_eq!(read(&newer, 64), Err(FormatError::NewerVersion(2)));
        assert_eq!(read(b"SQLite format 3\0", 64), Err(FormatError::NotABackup));
        assert_eq!(read(b"MHX", 64), Err(FormatError::NotABackup));
    }

    #[test]
    fn a_node_that_fails_says_why() {
        let (mut encoder, start) = Encoder::begin(&header());
        let begun = encoder.part(&part(GroupName::Control, 3));
        let bytes = [start, begun, encoder.fail("the disk is full")].concat();
        assert_eq!(read(&bytes, 64), Err(FormatError::Unfinished("the disk is full".to_owned())));
    }
}
