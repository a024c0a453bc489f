//! Joins the lines of each paragraph in the document's descriptions. They come from doc comments, whose line
//! breaks only suit the width of the code, and Swagger UI would show each of them.

/// The document, as pretty JSON, with each paragraph of a description or a summary on one line.
pub(super) fn join_in_document(json: &str) -> String {
    // A `Value` would sort the keys, so this works on the text, which has one field on each line.
    json.lines().map(|line| join_in_field(line).unwrap_or_else(|| line.to_owned()) + "\n").collect()
}

fn join_in_field(line: &str) -> Option<String> {
    let (key, value) = line.split_once(": ")?;
    if !matches!(key.trim_start(), r#""description""# | r#""summary""#) {
        return None;
    }

    let (value, comma) = value.strip_suffix(',').map_or((value, ""), |value| (value, ","));
    let text: String = serde_json::from_str(value).ok()?;
    Some(format!("{key}: {}{comma}", serde_json::Value::from(join_paragraphs(&text))))
}

/// Keeps the line breaks that Markdown needs: those of paragraphs, list items, tables and code blocks.
fn join_paragraphs(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    let mut is_in_code = false;
    let mut may_continue = false;

    for line in text.split('\n') {
        let words = line.trim_start();
        let is_fence = words.starts_with("```");
        is_in_code ^= is_fence;
        let is_prose = !(is_in_code || is_fence || words.is_empty() || words.starts_with(['|', '#']));

        match lines.last_mut() {
            Some(last) if may_continue && is_prose && !is_list_item(words) => {
                last.push(' ');
                last.push_str(words);
            }
            _ => lines.push(line.to_owned()),
        }
        may_continue = is_prose;
    }
    lines.join("\n")
}

fn is_list_item(line: &str) -> bool {
    let marker = line.split(' ').next().unwrap_or_default();
    matches!(marker, "-" | "*")
        || marker.strip_suffix('.').is_some_and(|number| number.parse::<u32>().is_ok())
}

#[test]
fn the_lines_of_a_paragraph_or_a_list_item_are_joined() {
    assert_eq!(join_paragraphs("a\nb\n\n- c\n  d\n- e\n\n1. f\n2. g"), "a b\n\n- c d\n- e\n\n1. f\n2. g");
}

#[test]
fn tables_and_code_blocks_keep_their_lines() {
    let text = "| a |\n|---|\n\n```\nb\nc\n```\nd";
    assert_eq!(join_paragraphs(text), text);
}
