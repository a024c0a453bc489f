//! Identifiers: of nodes, messages, sagas, requests, services and instances.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use crate::hash::StableHash;
use crate::time::Timestamp;

/// A node of the cluster. No id is used twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The owner of a consumer's lease. No node has this id.
    pub const CONSUMER: Self = Self(0);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The text is not the id of a message, transaction or saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an id is a UUID, as `message-hub {issuer}` prints it")]
pub struct IdError {
    issuer: &'static str,
}

/// Reads an id of the kind that the command `issuer` prints.
///
/// # Errors
/// The text is not a UUID.
pub fn parse_id(text: &str, issuer: &'static str) -> Result<Uuid, IdError> {
    Uuid::parse_str(text).map_err(|_| IdError { issuer })
}

/// The version of a test message's id, in the place that UUIDs have for it.
const TEST_VERSION: u128 = 0x8 << 76;
const VERSION_BITS: u128 = 0xf << 76;

/// A message: a UUIDv7 (RFC 9562), so that ids sort by the time of acceptance. A test message has a UUIDv8
/// instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MessageId(pub Uuid);

impl MessageId {
    /// Above every id.
    pub const MAX: Self = Self(Uuid::max());

    /// Below every id that is made at this time or later, and above all earlier ones.
    #[must_use]
    pub fn first_at(time: Timestamp) -> Self {
        let millis = u128::try_from(time.as_millis()).unwrap_or(0).min((1 << 48) - 1);
        Self(Uuid::from_u128(millis << 80))
    }

    /// When it was made, in milliseconds since the epoch.
    #[must_use]
    pub fn timestamp_ms(self) -> i64 {
        i64::try_from(self.0.as_u128() >> 80).unwrap_or(i64::MAX)
    }

    /// When it was made.
    #[must_use]
    pub fn time(self) -> Timestamp {
        Timestamp::from_millis(self.timestamp_ms())
    }

    /// The id as that of a test message. Senders cannot choose ids, so none of their messages can pass for a
    /// test.
    #[must_use]
    pub const fn for_test(self) -> Self {
        Self(Uuid::from_u128((self.0.as_u128() & !VERSION_BITS) | TEST_VERSION))
    }

    /// Whether the message only tests its target: its result changes nothing for other messages.
    #[must_use]
    pub const fn is_test(self) -> bool {
        self.0.as_u128() & VERSION_BITS == TEST_VERSION
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for MessageId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_id(text, "messages send").map(Self)
    }
}

/// A saga: a UUIDv7, so that ids sort by the time of the start, and none is the id of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SagaId(pub Uuid);

impl fmt::Display for SagaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for SagaId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_id(text, "sagas start").map(Self)
    }
}

/// One request of a caller. Repeats of the request keep the id, so that they are recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(pub Uuid);

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why a name was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Not 1 to 100 characters of `[a-z0-9][a-z0-9._-]*`.
    #[error("must be 1 to 100 characters of a-z, 0-9, '.', '_' and '-', and start with a letter or digit")]
    Malformed,
    /// `register`, `health` and `watch` are paths of the interface.
    #[error("is a reserved word")]
    Reserved,
}

/// Names that are paths of the interface and cannot be services.
pub const RESERVED_NAMES: [&str; 3] = ["register", "health", "watch"];

fn check_name(text: &str) -> Result<(), NameError> {
    let head = text.bytes().next().is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let tail =
        text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'_' | b'-'));
    if head && tail && text.len() <= 100 { Ok(()) } else { Err(NameError::Malformed) }
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $check:expr) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $type(Arc<str>);

        impl $type {
            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl FromStr for $type {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                let check: fn(&str) -> Result<(), NameError> = $check;
                check(text)?;
                Ok(Self(text.into()))
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

name!(
    /// A service: 1-100 characters `[a-z0-9][a-z0-9._-]*`, but not a reserved word.
    ServiceName,
    |text| {
        check_name(text)?;
        if RESERVED_NAMES.contains(&text) { Err(NameError::Reserved) } else { Ok(()) }
    }
);
name!(
    /// An instance of a service: 1-100 characters `[a-z0-9][a-z0-9._-]*`, unique within its service.
    InstanceId,
    check_name
);
name!(
    /// A participant's part in a transaction: 1-100 characters `[a-z0-9][a-z0-9._-]*`, unique within the
    /// transaction.
    BranchId,
    check_name
);

name!(
    /// A step of a saga: 1-100 characters `[a-z0-9][a-z0-9._-]*`, unique within the saga.
    StepName,
    check_name
);

name!(
    /// A schedule: 1-100 characters `[a-z0-9][a-z0-9._-]*`.
    ScheduleName,
    check_name
);

impl From<&ServiceName> for BranchId {
    /// The id of a branch that was not given one.
    fn from(service: &ServiceName) -> Self {
        Self(Arc::clone(&service.0))
    }
}

impl InstanceId {
    /// The id of an instance that was registered without one: it depends only on the URL (in its normal
    /// form), so that registering again updates the same instance.
    #[must_use]
    pub fn from_url(url: &str) -> Self {
        Self(format!("i-{:016x}", StableHash::default().text(url).finish()).into())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Builder;

    use super::*;

    #[test]
    fn the_id_of_a_test_says_so_and_keeps_its_time() {
        let made_at: u64 = 1_795_424_100_000;
        for random in [[0; 10], [0xff; 10]] {
            let id = MessageId(Builder::from_unix_timestamp_millis(made_at, &random).into_uuid());
            let test = id.for_test();
            assert_eq!((id.is_test(), test.is_test()), (false, true));
            assert_eq!((test.timestamp_ms(), test.0.get_version_num()), (id.timestamp_ms(), 8));
            assert_eq!(test.0.get_variant(), uuid::Variant::RFC4122);
        }
    }
}
