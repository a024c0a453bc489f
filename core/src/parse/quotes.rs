//! Says when quotes are all that is wrong with a JSON value.

use serde::de::DeserializeOwned;

/// The end of an error about a value that is not a `T`: how to change its quotes, or nothing if that would
/// not help.
#[must_use]
pub fn quotes_hint<T: DeserializeOwned>(json: &str) -> &'static str {
    let fits = |json: &str| serde_json::from_str::<T>(json).is_ok();

    if json.contains('"') {
        if fits(&json.replace('"', "")) { ": remove the quotes" } else { "" }
    } else if !json.starts_with(['[', '{']) && fits(&format!("\"{json}\"")) {
        ": put it in quotes"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_are_named_only_if_they_are_the_cause() {
        assert_eq!(quotes_hint::<u64>(r#""15000""#), ": remove the quotes");
        assert_eq!(quotes_hint::<bool>(r#""true""#), ": remove the quotes");
        assert_eq!(quotes_hint::<Vec<u16>>(r#"[429, "503"]"#), ": remove the quotes");
        assert_eq!(quotes_hint::<String>("4711"), ": put it in quotes");

        for json in [r#""15s""#, r#""007""#, "1.5", "true"] {
            assert_eq!(quotes_hint::<u64>(json), "", "{json}");
        }
        assert_eq!(quotes_hint::<String>("[1]"), "");
    }
}
