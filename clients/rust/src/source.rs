//! Time and randomness of a process outside the cluster.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The monotonic clock.
#[expect(clippy::disallowed_methods, reason = "a client measures real time; nothing here is simulated")]
#[must_use]
pub fn instant() -> Instant {
    Instant::now()
}

/// The time since the Unix epoch, by this machine's wall clock.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "tokens and keys carry the wall-clock time of their issuer")]
pub fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Seconds since the Unix epoch, by this machine's wall clock.
#[must_use]
pub fn unix_seconds() -> u64 {
    since_epoch().as_secs()
}

/// Fills `bytes` with random bytes that are safe for secrets.
///
/// # Errors
/// When the system's source of randomness fails.
pub fn fill(bytes: &mut [u8]) -> Result<(), NoRandomness> {
    aws_lc_rs::rand::fill(bytes).map_err(|_| NoRandomness)
}

/// A new key for one request: 32 hexadecimal digits that begin with the time. PostgreSQL keeps such keys side
/// by side, while each random one changes another page of its index.
///
/// # Errors
/// When the system's source of randomness fails.
pub fn request_key() -> Result<String, NoRandomness> {
    let mut random = [0_u8; 10];
    fill(&mut random)?;
    let millis = u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX);
    let key = uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid();
    Ok(key.simple().to_string())
}

/// The system's source of randomness failed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the system's source of randomness failed")]
pub struct NoRandomness;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_begin_with_the_time_and_differ() {
        let before = unix_seconds();
        let one = request_key().unwrap();
        let other = request_key().unwrap();
        assert_ne!(one, other);
        assert_eq!(one.len(), 32);
        let seconds = u64::from_str_radix(one.get(..12).unwrap(), 16).unwrap() / 1_000;
        assert!((before..=unix_seconds()).contains(&seconds), "{one}");
    }
}
