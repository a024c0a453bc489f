//! The commands that do the same as a page or a button: for `curl`, and for `message-hub`.

use std::fmt::Write;

use hub_types::shell::quote;

/// Where `message-hub` looks for a node unless it is told otherwise.
const DEFAULT_URL: &str = "http://127.0.0.1:8200";

/// The same call with `curl`. The token stays in the environment.
pub(crate) fn curl(origin: &str, with_token: bool, method: &str, path: &str, body: &str) -> String {
    let mut text = "curl -sS".to_owned();
    if method != "GET" {
        text.push_str(" -X ");
        text.push_str(method);
    }
    // Writing to a string does not fail.
    let _ = write!(text, " {}", quote(&format!("{origin}{path}")));
    if with_token {
        text.push_str(r#" -H "Authorization: Bearer $MESSAGE_HUB_TOKEN""#);
    }
    if !body.is_empty() {
        let _ = write!(text, " -H 'Content-Type: application/json' -d {}", quote(body));
    }
    text
}

/// A command of `message-hub` with the address of this node, unless it is the default.
pub(crate) fn command(origin: &str, command: &str) -> String {
    if origin == DEFAULT_URL { command.to_owned() } else { format!("{command} --url {}", quote(origin)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        assert_eq!(
            curl("http://hub", true, "POST", "/a?b='c", r#"{"a":"it's"}"#),
            r#"curl -sS -X POST 'http://hub/a?b='\''c' -H "Authorization: Bearer $MESSAGE_HUB_TOKEN" -H 'Content-Type: application/json' -d '{"a":"it'\''s"}'"#
        );
    }

    #[test]
    fn the_default_address_is_left_out() {
        assert_eq!(command(DEFAULT_URL, "message-hub health"), "message-hub health");
        assert_eq!(
            command("http://hub:8201", "message-hub health"),
            "message-hub health --url http://hub:8201"
        );
    }
}
