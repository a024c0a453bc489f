//! Turns the bytes of a body into the JSON content of a message, and back.

use std::borrow::Cow;
use std::io::Read;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use encoding_rs::{Encoding, UTF_8};
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use hub_storage::rabbitmq::bridge::AmqpMessage;
use message_hub_client::batch::MAX_BATCH_BYTES;
use mime::Mime;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::ConvertError;

/// Encodings that leave the bytes as they are.
const IDENTITY_ENCODINGS: [&str; 5] = ["", "identity", "binary", "7bit", "8bit"];

/// A media type, such as `text/plain; charset=utf-8`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct ContentType(Mime);

impl TryFrom<String> for ContentType {
    type Error = ConvertError;

    fn try_from(text: String) -> Result<Self, ConvertError> {
        text.trim().parse().map(Self).map_err(|_| ConvertError::InvalidContentType(text))
    }
}

impl Default for ContentType {
    fn default() -> Self {
        Self::JSON
    }
}

impl ContentType {
    pub(super) const JSON: Self = Self(mime::APPLICATION_JSON);

    /// The type that a message states, or else this one.
    pub(super) fn unless_stated(&self, stated: Option<&str>) -> Result<Self, ConvertError> {
        stated.map_or_else(|| Ok(self.clone()), |stated| stated.to_owned().try_into())
    }

    pub(super) fn as_str(&self) -> &str {
        self.0.as_ref()
    }

    pub(crate) fn is_json(&self) -> bool {
        self.has_syntax(mime::JSON)
    }

    fn is_text(&self) -> bool {
        self.0.type_() == mime::TEXT || self.has_syntax(mime::XML)
    }

    fn has_syntax(&self, syntax: mime::Name<'_>) -> bool {
        self.0.subtype() == syntax || self.0.suffix() == Some(syntax)
    }

    fn charset(&self) -> Result<&'static Encoding, ConvertError> {
        self.0.get_param(mime::CHARSET).map_or(Ok(UTF_8), |label| charset(label.as_str()))
    }
}

/// A body as the content of a message.
#[derive(Debug)]
pub(super) struct Decoded {
    pub(super) content: Box<RawValue>,
    pub(super) content_type: ContentType,
}

/// Reads a body as its properties say. `default_type` is for a message that states no content type.
pub(super) fn decode(message: &AmqpMessage<'_>, default_type: &ContentType) -> Result<Decoded, ConvertError> {
    let content_type = default_type.unless_stated(message.content_type)?;

    // Many clients put the charset into the encoding, and Spring writes both: `gzip:UTF-8`.
    let mut bytes = Cow::Borrowed(message.body);
    let mut charset_label = None;
    let encodings = message.content_encoding.unwrap_or_default().to_ascii_lowercase();
    for encoding in encodings.rsplit([',', ':']).map(str::trim) {
        match encoding {
            "gzip" | "x-gzip" => bytes = decompress(MultiGzDecoder::new(&*bytes))?.into(),
            "deflate" => bytes = decompress(ZlibDecoder::new(&*bytes))?.into(),
            "zstd" => {
                bytes = decompress(zstd::Decoder::new(&*bytes).map_err(ConvertError::Decompress)?)?.into()
            }
            _ if IDENTITY_ENCODINGS.contains(&encoding) => {}
            label => charset_label = Some(charset(label)?),
        }
    }

    if !content_type.is_json() && !content_type.is_text() {
        let content = to_raw_value(&STANDARD.encode(bytes))?;
        return Ok(Decoded { content, content_type });
    }

    let stated_charset = charset_label.map_or_else(|| content_type.charset(), Ok)?;
    let (text, charset, is_malformed) = stated_charset.decode(&bytes);
    let is_untyped = message.content_type.is_none() && content_type.is_json();
    if is_malformed {
        let error = ConvertError::NotText(charset.name());
        return Err(if is_untyped { ConvertError::Untyped(error.to_string()) } else { error });
    }

    // The content is Unicode now, so the type loses its charset.
    let essence = content_type.0.essence_str().to_owned();
    let content = if !content_type.is_json() {
        to_raw_value(&text)?
    } else if text.is_empty() {
        RawValue::NULL.to_owned()
    } else {
        serde_json::from_str(&text).map_err(|cause| match is_untyped {
            true => ConvertError::Untyped(cause.to_string()),
            false => ConvertError::NotJson { content_type: essence.clone(), cause },
        })?
    };
    Ok(Decoded { content, content_type: essence.try_into()? })
}

/// The body that [`decode`] would turn into this content.
pub(super) fn encode<'a>(
    content: &'a RawValue,
    content_type: &ContentType,
) -> Result<Cow<'a, [u8]>, ConvertError> {
    if content_type.is_json() {
        return Ok(content.get().as_bytes().into());
    }

    let name = || content_type.as_str().to_owned();
    let text: String = serde_json::from_str(content.get()).map_err(|_| ConvertError::NotString(name()))?;
    if !content_type.is_text() {
        return STANDARD.decode(text).map(Cow::Owned).map_err(|_| ConvertError::NotBase64(name()));
    }

    let charset = content_type.charset()?;
    match charset.encode(&text) {
        (bytes, used, false) if used == charset => Ok(bytes.into_owned().into()),
        _ => Err(ConvertError::NotText(charset.name())),
    }
}

fn charset(label: &str) -> Result<&'static Encoding, ConvertError> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or_else(|| ConvertError::UnknownEncoding(label.to_owned()))
}

/// Stops reading at the limit, however much more the body holds.
fn decompress(decoder: impl Read) -> Result<Vec<u8>, ConvertError> {
    let mut bytes = Vec::new();
    decoder.take(MAX_BATCH_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(ConvertError::Decompress)?;

    if bytes.len() > MAX_BATCH_BYTES { Err(ConvertError::TooLarge) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use std::io;

    use flate2::Compression;
    use flate2::read::{GzEncoder, ZlibEncoder};

    use super::*;

    fn content(content_type: &str, encoding: &str, body: &[u8]) -> Result<String, String> {
        let message = AmqpMessage {
            content_type: Some(content_type).filter(|name| !name.is_empty()),
            content_encoding: Some(encoding),
            body,
            ..AmqpMessage::default()
        };
        let decoded = decode(&message, &ContentType::JSON).map_err(|error| error.to_string())?;
        Ok(decoded.content.get().to_owned())
    }

    fn read(mut reader: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn a_body_is_decoded_by_its_content_type_and_encoding() {
        let gzip = read(GzEncoder::new(b"[1]".as_slice(), Compression::fast()));
        let deflate = read(ZlibEncoder::new(b"[1]".as_slice(), Compression::fast()));
        let zstd = zstd::encode_all(b"[1]".as_slice(), 1).unwrap();

        for (content_type, encoding, body, expected) in [
            ("", "", b"12345".as_slice(), "12345"),
            ("", "", b"", "null"),
            ("text/plain", "", b"", r#""""#),
            ("text/plain", "", b"12345", r#""12345""#),
            ("Text/Plain; charset=ISO-8859-1", "", b"K\xf6ln", r#""Köln""#),
            ("application/xml", "UTF-16LE", b"<\0a\0/\0>\0", r#""<a/>""#),
            ("application/vnd.shop+json", "utf-8", b"\xef\xbb\xbf{\"a\": 1.0}", r#"{"a": 1.0}"#),
            ("application/x-protobuf", "binary", b"\x08\x01", r#""CAE=""#),
            ("application/json", "gzip:UTF-8", &gzip, "[1]"),
            ("application/json", "deflate", &deflate, "[1]"),
            ("application/json", "zstd", &zstd, "[1]"),
        ] {
            assert_eq!(content(content_type, encoding, body).unwrap(), expected, "{content_type} {encoding}");
        }
    }

    #[test]
    fn a_body_that_contradicts_its_properties_is_refused_with_the_cause() {
        let oversized = read(GzEncoder::new(io::repeat(b' ').take(5 << 20), Compression::fast()));

        for (content_type, encoding, body, cause) in [
            ("", "", b"hello".as_slice(), "states no content type"),
            ("", "", b"\x1f\x8b", "states no content type"),
            ("application/json", "", b"hello", "although its content type"),
            ("text/plain", "", b"K\xf6ln", "not text in UTF-8"),
            ("json", "", b"1", "\"json\" is not valid"),
            ("text/plain", "br", b"1", "\"br\" is not supported"),
            ("text/plain", "gzip", b"1", "cannot be decompressed"),
            ("text/plain", "gzip", &oversized, "content of up to 1 MiB"),
        ] {
            let error = content(content_type, encoding, body).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn encoding_restores_the_bytes_of_a_decoded_body() {
        for (name, body) in [
            ("text/plain", "01234 \"ö\"".as_bytes()),
            ("application/x-protobuf; messageType=Order", b"\x08\xff"),
            ("application/json", b"{\"a\":  1.0}"),
        ] {
            let message = AmqpMessage { content_type: Some(name), body, ..AmqpMessage::default() };
            let Decoded { content, content_type } = decode(&message, &ContentType::JSON).unwrap();

            assert_eq!(encode(&content, &content_type).unwrap(), body);
            assert!(content_type.as_str().eq_ignore_ascii_case(name));
        }
    }

    #[test]
    fn content_that_does_not_fit_its_type_is_not_encoded() {
        for (name, content, cause) in [
            ("text/plain", "{}", "must be a string"),
            ("image/png", r#""not base64""#, "must be base64"),
            ("text/plain; charset=iso-8859-1", r#""я""#, "not text in"),
        ] {
            let content: &RawValue = serde_json::from_str(content).unwrap();
            let error = encode(content, &name.to_owned().try_into().unwrap()).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
