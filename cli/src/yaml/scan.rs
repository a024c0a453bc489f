//! Finds what is lost once YAML has become values: tags, the spelling of numbers, and text that was cut at a
//! `#` or a comma.

use std::borrow::Cow;
use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Parser, Span, Tag};

use super::{Schema, numbers};

const STANDARD_TAG_PREFIX: &str = "tag:yaml.org,2002:";
const STANDARD_TAGS: &[&str] = &[
    "str",
    "int",
    "float",
    "bool",
    "null",
    "map",
    "seq",
    "binary",
    "timestamp",
    "merge",
    "value",
    "omap",
    "pairs",
    "set",
];

#[derive(Default)]
pub(super) struct ScanResult {
    /// The bytes of each value that may be a number which JSON spells differently.
    pub(super) unusual_numbers: Vec<Range<usize>>,
    pub(super) warnings: Vec<String>,
}

/// A collection that has begun.
enum Parent<'a> {
    Sequence,
    /// With the key whose value comes next, if it has been read.
    Mapping(Option<MappingKey<'a>>),
}

struct MappingKey<'a> {
    name: Cow<'a, str>,
    span: Span,
}

/// Refuses a tag or text that the parser would drop. Stops at a syntax error, which the parser reports.
pub(super) fn scan(text: &str, schema: Schema) -> Result<ScanResult, String> {
    let mut findings = ScanResult::default();
    let mut parents = Vec::new();

    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        if let Some(tag) = event.tag()
            && !is_standard(tag)
            && !(is_secret_source(tag) && (schema.is_secret)(&keys(&parents)))
        {
            // The tag is not named: it may be a password that begins with `!`.
            return Err(format!(
                "line {}: tags such as !include and !ENV are not supported: write the value itself, in quotes if it begins with !",
                span.tag_start().unwrap_or(span.start).line()
            ));
        }

        match event {
            Event::MappingStart { .. } => parents.push(Parent::Mapping(None)),
            Event::SequenceStart { .. } => parents.push(Parent::Sequence),
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => {
                parents.pop();
                end_node(&mut parents, Cow::Borrowed(""), span);
            }
            Event::Alias { .. } => end_node(&mut parents, Cow::Borrowed(""), span),
            Event::Scalar { value, style, tag, .. } => {
                match parents.last() {
                    Some(Parent::Mapping(None)) => {
                        if lacks_colon(text, span) && (schema.is_free_form)(&keys(&parents)) {
                            return Err(format!(
                                "line {}: an entry between {{ and }} has no colon. If a comma belongs to a value, put that in quotes",
                                span.start.line()
                            ));
                        }
                    }
                    parent => {
                        findings.check_variable(&value, span);
                        if style.is_plain() && tag.is_none() {
                            findings.note_number(text, span);
                            check_comment(text, span, parent)?;
                        }
                    }
                }
                end_node(&mut parents, value, span);
            }
            _ => {}
        }
    }
    Ok(findings)
}

impl ScanResult {
    fn check_variable(&mut self, value: &str, span: Span) {
        if has_variable(value) {
            let line = span.start.line();
            self.warnings.push(format!("line {line}: variables such as ${{NAME}} are not replaced"));
        }
    }

    fn note_number(&mut self, text: &str, span: Span) {
        let is_unusual = |bytes: &Range<usize>| text.get(bytes.clone()).is_some_and(numbers::is_unusual);
        self.unusual_numbers.extend(span.byte_range().filter(is_unusual));
    }
}

/// Refuses an unquoted value that may go on in its comment: `Order #5` ends before the sign, and neither
/// `channel: #alerts` nor `- #alerts` has a value at all.
fn check_comment(text: &str, value: Span, parent: Option<&Parent<'_>>) -> Result<(), String> {
    let (span, rest) = match parent {
        Some(Parent::Mapping(Some(key))) if value.is_empty() || value.slice(text) == Some(":") => {
            (key.span, after(text, key.span).strip_prefix(": #"))
        }
        // The parser puts an empty item at the end of its line.
        Some(Parent::Sequence) if value.is_empty() => {
            let before = value.start.byte_offset().and_then(|end| text.get(..end)?.rsplit('\n').next());
            (value, before.and_then(|line| line.trim_start().strip_prefix("- #")))
        }
        _ => (value, after(text, value).strip_prefix(" #")),
    };

    if rest.is_some_and(|rest| rest.starts_with(char::is_alphanumeric)) {
        return Err(format!(
            "line {}: # begins a comment. If it belongs to the value, put that in quotes; if not, add a space after it",
            span.end.line()
        ));
    }
    Ok(())
}

/// Whether a key stands alone, as `world` does in `{title: Hello, world}`.
fn lacks_colon(text: &str, key: Span) -> bool {
    after(text, key).trim_start().starts_with([',', '}'])
}

fn after(text: &str, span: Span) -> &str {
    span.end.byte_offset().and_then(|end| text.get(end..)).unwrap_or_default()
}

/// In a mapping, keys and values take turns.
fn end_node<'a>(parents: &mut [Parent<'a>], name: Cow<'a, str>, span: Span) {
    if let Some(Parent::Mapping(key)) = parents.last_mut() {
        *key = key.is_none().then_some(MappingKey { name, span });
    }
}

/// The keys that lead to the next value.
fn keys<'a>(parents: &'a [Parent<'_>]) -> Vec<&'a str> {
    let name = |parent: &'a Parent<'_>| match parent {
        Parent::Mapping(Some(key)) => &*key.name,
        Parent::Mapping(None) | Parent::Sequence => "",
    };
    parents.iter().map(name).filter(|name| *name != "<<").collect()
}

fn is_standard(tag: &Tag) -> bool {
    let is_bare = tag.suffix_in_namespace("!").is_some_and(|name| name.is_empty());
    is_bare
        || tag.suffix_in_namespace(STANDARD_TAG_PREFIX).is_some_and(|name| STANDARD_TAGS.contains(&&*name))
}

fn is_secret_source(tag: &Tag) -> bool {
    tag.suffix_in_namespace("!").is_some_and(|name| name == "env" || name == "file")
}

/// Whether it has `${NAME}`, or the word `$NAME`. A name in lower case is more likely part of a template for
/// the target.
fn has_variable(value: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_uppercase())
            && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
    };
    let braced = value.split("${").skip(1).filter_map(|rest| rest.split(['}', ':']).next());
    let bare = value.split(' ').filter_map(|word| word.strip_prefix('$'));

    value.contains('$') && braced.chain(bare).any(is_name)
}
