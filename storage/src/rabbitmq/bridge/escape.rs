//! Percent-encodes the ids, routing keys and header names that are not UTF-8, before the client library reads
//! them.
//!
//! RabbitMQ passes on any bytes in a short string, such as a binary UUID. The library would close the
//! connection, so the message would block its queue until a delivery limit drops it.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use sha2::{Digest as _, Sha256};
use tokio_util::codec::{Decoder, FramedRead, LengthDelimitedCodec};
use tokio_util::io::StreamReader;

use self::FieldType::{Array, Fixed, LongString, ShortString, Table};
use crate::rabbitmq::transport::Duplex;

const READ_BUFFER_BYTES: usize = 128 << 10;

/// A frame has its type and channel, then the size of its payload, the payload, and an end marker.
const SIZE_OFFSET: usize = 3;
const FRAME_OVERHEAD: isize = 8;
const METHOD_FRAME: u8 = 1;
const HEADER_FRAME: u8 = 2;

/// The class and the method.
const BASIC_DELIVER: [u8; 4] = [0, 60, 0, 60];
/// Those two, consumer tag, delivery tag and flags, exchange, routing key.
const DELIVER_FIELDS: [FieldType; 5] = [Fixed(4), ShortString, Fixed(9), ShortString, ShortString];

/// A header frame has a class, a weight and the body's size before the flags of its properties.
const FLAGS_OFFSET: usize = 12;
/// In the order of their flags, from the highest bit.
const PROPERTIES: [FieldType; 14] = [
    ShortString, // content_type
    ShortString, // content_encoding
    Table,       // headers
    Fixed(1),    // delivery_mode
    Fixed(1),    // priority
    ShortString, // correlation_id
    ShortString, // reply_to
    ShortString, // expiration
    ShortString, // message_id
    Fixed(8),    // timestamp
    ShortString, // type
    ShortString, // user_id
    ShortString, // app_id
    ShortString, // cluster_id
];

#[derive(Clone, Copy)]
enum FieldType {
    Fixed(usize),
    ShortString,
    LongString,
    Table,
    Array,
}

/// A socket that reads only UTF-8 in the short strings of deliveries.
pub(super) fn escaping(socket: Box<dyn Duplex>) -> Box<dyn Duplex> {
    let frames = LengthDelimitedCodec::builder()
        .length_field_offset(SIZE_OFFSET)
        .length_adjustment(FRAME_OVERHEAD)
        .num_skip(0)
        .new_codec();

    let (reader, writer) = tokio::io::split(socket);
    let escaped = FramedRead::with_capacity(reader, EscapingDecoder(frames), READ_BUFFER_BYTES);
    Box::new(tokio::io::join(StreamReader::new(escaped), writer))
}

struct EscapingDecoder(LengthDelimitedCodec);

impl Decoder for EscapingDecoder {
    type Item = Bytes;
    type Error = io::Error;

    /// Returns all complete frames together, so that the library needs one read for them.
    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<Bytes>> {
        let mut frames = BytesMut::new();
        while let Some(frame) = self.0.decode(buffer)? {
            frames.put_slice(escape_frame(&frame).as_deref().unwrap_or(&frame));
        }
        Ok((!frames.is_empty()).then(|| frames.freeze()))
    }
}

/// `None` if the frame has no text of a publisher, or is malformed, which the library reports.
fn escape_frame(frame: &[u8]) -> Option<Vec<u8>> {
    let (head, mut rest) = frame.split_at_checked(SIZE_OFFSET)?;
    let mut payload = take_sized(&mut rest)?;

    let fields = match *head.first()? {
        METHOD_FRAME if payload.starts_with(&BASIC_DELIVER) => DELIVER_FIELDS.to_vec(),
        HEADER_FRAME => {
            let flags = payload.get(FLAGS_OFFSET..)?.try_get_u16().ok()?;
            let present = PROPERTIES.into_iter().enumerate().filter(|(bit, _)| flags & (0x8000 >> bit) != 0);
            [Fixed(FLAGS_OFFSET + size_of::<u16>())]
                .into_iter()
                .chain(present.map(|(_, field)| field))
                .collect()
        }
        _ => return None,
    };

    let mut escaped = Vec::with_capacity(payload.len());
    for field in fields {
        copy_field(field, &mut payload, &mut escaped)?;
    }
    let size = u32::try_from(escaped.len()).ok()?.to_be_bytes();
    Some([head, &size, &escaped, rest].concat())
}

fn copy_field(field: FieldType, input: &mut &[u8], output: &mut Vec<u8>) -> Option<()> {
    match field {
        Fixed(size) => output.put_slice(input.split_off(..size)?),
        LongString => put_sized(output, take_sized(input)?)?,
        ShortString => {
            let size = usize::from(input.try_get_u8().ok()?);
            let original = input.split_off(..size)?;
            let escaped = str::from_utf8(original).is_err().then(|| escape(original));

            let text = escaped.as_ref().map_or(original, String::as_bytes);
            output.put_u8(u8::try_from(text.len()).ok()?);
            output.put_slice(text);
        }
        Table | Array => {
            let mut entries = take_sized(input)?;
            let mut escaped = Vec::with_capacity(entries.len());
            while !entries.is_empty() {
                if matches!(field, Table) {
                    copy_field(ShortString, &mut entries, &mut escaped)?;
                }
                let tag = entries.try_get_u8().ok()?;
                escaped.put_u8(tag);
                copy_field(tagged_type(tag)?, &mut entries, &mut escaped)?;
            }
            put_sized(output, &escaped)?;
        }
    }
    Some(())
}

/// The type of a value in a table or an array.
const fn tagged_type(tag: u8) -> Option<FieldType> {
    Some(match tag {
        b'V' => Fixed(0),
        b't' | b'b' | b'B' => Fixed(1),
        b's' | b'u' | b'U' => Fixed(2),
        b'I' | b'i' | b'f' => Fixed(4),
        b'D' => Fixed(5),
        b'l' | b'L' | b'd' | b'T' => Fixed(8),
        b'S' | b'x' => LongString,
        b'F' => Table,
        b'A' => Array,
        _ => return None,
    })
}

fn escape(bytes: &[u8]) -> String {
    let text = percent_encode(bytes, NON_ALPHANUMERIC).to_string();
    if text.len() <= usize::from(u8::MAX) {
        return text;
    }

    // Cutting it could give two messages the same id.
    percent_encode(&Sha256::digest(bytes), NON_ALPHANUMERIC).to_string()
}

fn take_sized<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = input.try_get_u32().ok()?;
    input.split_off(..size as usize)
}

fn put_sized(output: &mut Vec<u8>, bytes: &[u8]) -> Option<()> {
    output.put_u32(u32::try_from(bytes.len()).ok()?);
    output.put_slice(bytes);
    Some(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn sized(bytes: &[u8]) -> Vec<u8> {
        [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
    }

    /// The frames of a delivery that has this text as its routing key, its id and a nested header's name. Its
    /// body and that header's value are binary.
    fn delivery(text: &[u8]) -> Vec<u8> {
        let text = [&[u8::try_from(text.len()).unwrap()], text].concat();
        let nested = sized(&[text.as_slice(), b"S", &sized(b"\xff")].concat());
        let array = sized(&[b"t\x01F", nested.as_slice()].concat());
        let headers = sized(&[b"\x01aA", array.as_slice()].concat());

        let method = [BASIC_DELIVER.as_slice(), b"\x01c", &[0xff; 9], b"\0", &text].concat();
        let header = [[0; 12].as_slice(), &[0x20, 0x80], &headers, &text].concat();
        let frame = |kind: u8, payload: &[u8]| [&[kind, 0, 1], sized(payload).as_slice(), b"\xce"].concat();
        [frame(1, &method), frame(2, &header), frame(3, b"\xff")].concat()
    }

    #[tokio::test]
    async fn only_binary_short_strings_change_however_the_frames_are_split() {
        for chunk_size in [1, 10, 1_000] {
            let (mut broker, socket) = tokio::io::duplex(chunk_size);
            let mut socket = escaping(Box::new(socket));
            let sent = [delivery(b"a\xff%"), delivery("ö %".as_bytes())].concat();

            let mut read = Vec::new();
            let write = async move { broker.write_all(&sent).await };
            tokio::try_join!(write, socket.read_to_end(&mut read)).unwrap();

            assert_eq!(read, [delivery(b"a%FF%25"), delivery("ö %".as_bytes())].concat());
        }
    }

    #[test]
    fn long_binary_ids_fit_and_stay_distinct() {
        let (one, other) = (escape(&[0xff; 255]), escape(&[0xff; 254]));
        assert_ne!(one, other);
        assert!(one.len() <= 255, "{one}");
    }
}
