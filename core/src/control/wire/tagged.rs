//! What records with tagged fields share. They are Protocol Buffers inside an envelope, so a new field needs
//! only a new tag, and no new version.
//!
//! A tag is never reused. A node skips a tag that it does not know, so a new field must be refused until the
//! cluster writes the formats of its version. The replicas' hash needs equal bytes for equal values, so no
//! record has a hash map.

use std::fmt::Display;
use std::str::FromStr;

use prost::Message;

use crate::codec::{CodecError, Envelope, Kind};

/// An envelope that every reader must understand.
pub(super) fn envelope(kind: Kind, version: u16, body: &impl Message) -> Envelope {
    Envelope { kind, version, flags: 0, body: body.encode_to_vec().into() }
}

pub(super) fn decode<T: Message + Default>(body: &[u8]) -> Result<T, CodecError> {
    T::decode(body).map_err(malformed)
}

/// Reads a name, or the word of an enum.
pub(super) fn parse<T: FromStr<Err: Display>>(text: String) -> Result<T, CodecError> {
    text.parse().map_err(malformed)
}

/// Reads a number of a type that Protocol Buffers lack.
pub(super) fn narrow<T: TryFrom<u32, Error: Display>>(number: u32) -> Result<T, CodecError> {
    T::try_from(number).map_err(malformed)
}

pub(super) fn malformed(error: impl Display) -> CodecError {
    CodecError::Body(error.to_string())
}

/// Defines the stored numbers of an enum without fields, and the conversions between the two.
macro_rules! enumeration {
    ($stored:ident of $own:ident { $($variant:ident = $number:literal),* $(,)? }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
        enum $stored {
            $($variant = $number,)*
        }

        impl From<$own> for $stored {
            fn from(own: $own) -> Self {
                match own {
                    $($own::$variant => Self::$variant,)*
                }
            }
        }

        impl From<$stored> for $own {
            fn from(stored: $stored) -> Self {
                match stored {
                    $($stored::$variant => Self::$variant,)*
                }
            }
        }
    };
}

pub(super) use enumeration;
