//! Random values for forms.

use jiff::Timestamp;
use rand::TryRng;
use rand::rngs::SysRng;

/// Nobody can guess it. `None` if the system has no randomness.
pub(crate) fn random() -> Option<u128> {
    let mut bytes = [0; 16];
    SysRng.try_fill_bytes(&mut bytes).ok()?;
    Some(u128::from_be_bytes(bytes))
}

/// A new `Idempotency-Key` for a form: the hub carries out a form that is sent twice only once. It begins
/// with the time, since the hub keeps such keys side by side. Empty if the system has no randomness.
pub(crate) fn form_key() -> String {
    let Some(random) = random() else { return String::new() };
    let millis = u128::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    format!("{:032x}", (millis << 80) | (random >> 48))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_begin_with_the_time_and_differ() {
        let one = form_key();
        let other = form_key();
        assert!(one.len() == 32 && one != other, "{one} {other}");
        let millis = i64::from_str_radix(&one[..12], 16).unwrap();
        assert!((Timestamp::now().as_millisecond() - millis).abs() < 60_000, "{one}");
    }
}
