//! Errors of Redis, with messages that name the remedy.

use std::time::Duration;

use redis::{ErrorKind, RedisError, ServerErrorKind};

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No answer in time.
    #[error("it did not answer within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// It requires a password, or a different one.
    #[error(
        "it requires a password, or a different user or password: set them in REDIS_URL (redis://USER:PASSWORD@HOST)"
    )]
    Password,
    /// The user lacks a permission.
    #[error(
        "its user may not do what is needed ({0}): allow EVALSHA, SCRIPT LOAD, TIME, GET, SET, TYPE, DEL, HGET, HSET, HDEL, HLEN and HKEYS on keys \
         of the prefix, and PUBLISH on channels of it"
    )]
    Permission(String),
    /// It does not accept writes.
    #[error(
        "it is a read-only replica: name the primary in REDIS_URL, by an address that follows a failover"
    )]
    ReadOnly,
    /// It is out of memory and evicts nothing.
    #[error("its memory is full: raise maxmemory, or set maxmemory-policy to one that evicts")]
    OutOfMemory,
    /// It is loading its data after a start.
    #[error("it is still loading its data")]
    Loading,
    /// It cannot be reached, or the connection broke.
    #[error("it cannot be reached: {0}")]
    Unreachable(String),
    /// It has not been asked yet.
    #[error("it has not been asked yet")]
    NotConnected,
    /// It is not in use for now.
    #[error("it is not in use for now: {0}")]
    Bypassed(String),
    /// It gave an unexpected answer.
    #[error("it answered {0}")]
    UnexpectedResponse(String),
}

impl ClientError {
    /// Whether an operator must provide another user, permission or server: waiting does not help.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        matches!(self, Self::Password | Self::Permission(_) | Self::ReadOnly | Self::OutOfMemory)
    }
}

impl From<RedisError> for ClientError {
    fn from(error: RedisError) -> Self {
        let detail = || error.detail().unwrap_or_else(|| error.category()).to_owned();
        match (error.kind(), error.code()) {
            (ErrorKind::AuthenticationFailed, _) | (_, Some("NOAUTH" | "WRONGPASS")) => Self::Password,
            (ErrorKind::Server(ServerErrorKind::NoPerm), _) => Self::Permission(detail()),
            (ErrorKind::Server(ServerErrorKind::ReadOnly), _) => Self::ReadOnly,
            (ErrorKind::Server(ServerErrorKind::BusyLoading), _) => Self::Loading,
            (_, Some("OOM")) => Self::OutOfMemory,
            (ErrorKind::Io, _) => {
                let reason = error.to_string();
                Self::Unreachable(hub_tls::certificate_hint(&reason).map_or(reason, str::to_owned))
            }
            _ => Self::from_message(error.to_string()),
        }
    }
}

impl ClientError {
    /// Classifies errors that are wrapped in the error of a script or of connection setup.
    fn from_message(text: String) -> Self {
        let has = |word: &str| text.contains(word);
        if has("NOAUTH") || has("WRONGPASS") || has("Authentication") {
            Self::Password
        } else if has("NOPERM") || has("No permissions") || has("no permissions") {
            Self::Permission(text)
        } else if has("READONLY") || has("read only replica") {
            Self::ReadOnly
        } else if has("OOM") || has("maxmemory") {
            Self::OutOfMemory
        } else {
            Self::UnexpectedResponse(text)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn a_certificate_that_the_library_refuses_comes_with_the_remedy() {
        let refused = io::Error::other("invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))");
        let fault = ClientError::from(RedisError::from(refused));
        assert!(fault.to_string().contains("openssl req"), "{fault}");
    }
}
