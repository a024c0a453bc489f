//! Shows JSON text with one member a line, and undoes that. Numbers, strings and the order of members stay as
//! they were sent.

use crate::shell::is_unprintable;

/// Deeper levels are not indented further, or the text would grow with its length times its depth.
const MAX_INDENT: usize = 12;

/// `json` with line breaks and indentation. It must be valid.
#[must_use]
pub fn pretty(json: &str) -> String {
    let mut text = String::with_capacity(json.len() * 2);
    let mut depth = 0_usize;
    let mut chars = json.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '"' => copy_string(&mut text, &mut chars),
            '{' | '[' => {
                text.push(char);
                while chars.next_if(char::is_ascii_whitespace).is_some() {}
                if let Some(end) = chars.next_if(|next| matches!(next, '}' | ']')) {
                    text.push(end);
                } else {
                    depth += 1;
                    new_line(&mut text, depth);
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                new_line(&mut text, depth);
                text.push(char);
            }
            ',' => {
                text.push(char);
                new_line(&mut text, depth);
            }
            ':' => text.push_str(": "),
            char if char.is_ascii_whitespace() => {}
            char => text.push(char),
        }
    }
    text
}

/// `json` without the spaces and line breaks between its parts: the hub counts them as content, which has a
/// limit. It must be valid.
#[must_use]
pub fn compact(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut chars = json.chars();
    while let Some(char) = chars.next() {
        match char {
            '"' => copy_string(&mut text, &mut chars),
            char if char.is_ascii_whitespace() => {}
            char => text.push(char),
        }
    }
    text
}

/// Copies a string whose first quote has been read. Characters that a screen would not show become escapes of
/// the same value.
fn copy_string(text: &mut String, chars: &mut impl Iterator<Item = char>) {
    text.push('"');
    while let Some(char) = chars.next() {
        match char {
            '"' => break,
            '\\' => text.extend([char].into_iter().chain(chars.next())),
            char if is_unprintable(char) => text.push_str(&format!("\\u{:04x}", u32::from(char))),
            char => text.push(char),
        }
    }
    text.push('"');
}

fn new_line(text: &mut String, depth: usize) {
    text.push('\n');
    text.extend(std::iter::repeat_n("  ", depth.min(MAX_INDENT)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_order_stay() {
        let json = r#"{"b": 1.10,"a":[1,{ }, [ ]],"c":"x, \"{y}\" \\","d":{"e":null}}"#;
        let expected = "{\n  \"b\": 1.10,\n  \"a\": [\n    1,\n    {},\n    []\n  ],\n  \"c\": \"x, \\\"{y}\\\" \\\\\",\n  \"d\": {\n    \"e\": null\n  }\n}";
        assert_eq!(pretty(json), expected);
        assert_eq!(pretty("\"text\""), "\"text\"");
        let short = r#"{"b":1.10,"a":[1,{},[]],"c":"x, \"{y}\" \\","d":{"e":null}}"#;
        assert_eq!(compact(&pretty(json)), short);
    }
}
