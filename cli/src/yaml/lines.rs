//! Finds the line of a field, for an error that arose after the file had become values.

use serde_path_to_error::{Path, Segment};
use serde_saphyr::granit_parser::{Event, Parser, Span};

/// The line of the last part of `path` that the text spells out. JSON is also YAML.
pub(crate) fn line_of(text: &str, path: &Path) -> Option<usize> {
    let mut events =
        Parser::new_from_str(text).map_while(Result::ok).filter(|(event, _)| is_structure(event));
    let (mut node, _) = events.next()?;

    let mut line = None;
    for segment in path {
        let Some((child, span)) = find_child(&mut events, &node, segment) else { break };
        (node, line) = (child, Some(span.start.line()));
    }
    line
}

/// Reads up to the first event of a child of `parent`. Returns that event, with the span of the child's key
/// or else its own.
fn find_child<'a>(
    events: &mut impl Iterator<Item = (Event<'a>, Span)>,
    parent: &Event<'_>,
    segment: &Segment,
) -> Option<(Event<'a>, Span)> {
    match (parent, segment) {
        (Event::SequenceStart { .. }, Segment::Seq { index }) => {
            for _ in 0..*index {
                let (item, _) = events.next()?;
                skip_node(events, &item)?;
            }
            events.next()
        }
        (Event::MappingStart { .. }, Segment::Map { key }) => loop {
            let (Event::Scalar { value: name, .. }, span) = events.next()? else { return None };
            let (value, _) = events.next()?;
            if name == **key {
                return Some((value, span));
            }
            skip_node(events, &value)?;
        },
        _ => None,
    }
}

/// Reads the rest of the node that begins with `first`.
fn skip_node<'a>(events: &mut impl Iterator<Item = (Event<'a>, Span)>, first: &Event<'_>) -> Option<()> {
    let mut depth = depth_change(first);
    while depth > 0 {
        depth += depth_change(&events.next()?.0);
    }
    Some(())
}

const fn depth_change(event: &Event<'_>) -> i32 {
    match event {
        Event::MappingStart { .. } | Event::SequenceStart { .. } => 1,
        Event::MappingEnd { .. } | Event::SequenceEnd { .. } => -1,
        _ => 0,
    }
}

const fn is_structure(event: &Event<'_>) -> bool {
    depth_change(event) != 0 || matches!(event, Event::Scalar { .. } | Event::Alias { .. })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn the_line_of_a_field_is_found_in_yaml_and_in_json() {
        type Lists = BTreeMap<String, Vec<BTreeMap<String, u8>>>;
        let error =
            serde_path_to_error::deserialize::<_, Lists>(json!({"b": [{}, {"y": "text"}]})).unwrap_err();

        for (text, line) in [
            ("# note\na: [{y: 1}]\nb:\n  - {y: [2]}\n  - x: {y: 1}\n    y: text\n", 6),
            ("{\"b\": [{},\n{\"y\": \"text\"}]}", 2),
            ("a: &list [{}, {y: text}]\nb: *list\n", 2),
        ] {
            assert_eq!(line_of(text, error.path()), Some(line), "{text}");
        }
    }
}
