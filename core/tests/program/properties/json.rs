//! What a scan finds. Replicas of different versions must agree on it, so these results never change.

use hub_core::json::{JsonError, RootKind, line_and_column, scan};
use proptest::prelude::*;
use serde_json::Value;

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<i32>().prop_map(|eighths| Value::from(f64::from(eighths) / 8.0)),
        "\\PC{0,8}".prop_map(Value::from),
        ".{0,8}".prop_map(Value::from),
    ];
    leaf.prop_recursive(6, 40, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            prop::collection::btree_map(".{0,5}", inner, 0..5)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

proptest! {
    #[test]
    fn the_scan_finds_the_same_depth_and_members_as_serde_json(value in value(), pretty: bool) {
        let text = if pretty { serde_json::to_string_pretty(&value) } else { serde_json::to_string(&value) }.unwrap();
        let shape = scan(&text, 128).unwrap();
        prop_assert_eq!(shape.depth, depth(&value));
        let top = match &value { Value::Object(_) => RootKind::Object, Value::Array(_) => RootKind::Array, _ => RootKind::Scalar };
        prop_assert_eq!(shape.root, top);
        let found: Vec<(String, Value)> = shape.members.into_iter()
            .map(|(name, value)| (serde_json::from_str(&text[name]).unwrap(), serde_json::from_str(&text[value]).unwrap()))
            .collect();
        let there: Vec<(String, Value)> = value.as_object()
            .map(|map| map.iter().map(|(name, value)| (name.clone(), value.clone())).collect()).unwrap_or_default();
        prop_assert_eq!(found, there);
    }
}

#[test]
fn members_are_listed_as_they_are_written() {
    for (name, value, depth) in [
        (r#""\ud83d""#, r#""\udc00\ud83d""#, 1),
        (r#""a""#, "[1e999, -1.5E-400, 123456789012345678901234567890123456789012]", 2),
        (r#"":,}\"\\""#, r#""[{\\u12""#, 1),
        (r#""""#, r#"{"$serde_json::private::RawValue": {"b": 1, "c": 2}}"#, 3),
    ] {
        let text = format!("\r\n{{ {name}\t: {value} ,{name}:{value}}} ");
        let shape = scan(&text, depth).unwrap();
        let found: Vec<_> =
            shape.members.into_iter().map(|(name, value)| (&text[name], &text[value])).collect();
        assert_eq!((shape.depth, found), (depth, vec![(name, value); 2]));
    }
}

#[test]
fn malformed_json_is_refused_at_its_first_wrong_byte() {
    for (text, at) in [
        ("", 0),
        (" \n", 2),
        ("\u{feff}1", 0),
        ("\u{c}1", 0),
        ("1 2", 2),
        ("01", 1),
        ("-", 1),
        ("--", 1),
        ("1.", 2),
        ("1e+", 3),
        ("1ee", 2),
        ("nul", 3),
        ("NaN", 0),
        ("[1,]", 3),
        ("[1}", 2),
        (r#"{"a":1,}"#, 7),
        ("{1:2}", 1),
        ("\"a", 2),
        ("\"a\tb\"", 2),
        (r#""\x""#, 2),
        (r#""\u1G34""#, 4),
        (r#""\u1""#, 4),
    ] {
        assert_eq!(scan(text, 128), Err(JsonError::Malformed { at }), "{text:?}");
    }
}

#[test]
fn the_earlier_of_two_errors_is_reported() {
    assert_eq!(scan("[[x", 1), Err(JsonError::TooDeep { limit: 1 }));
    assert_eq!(scan("[1[[", 1), Err(JsonError::Malformed { at: 2 }));
}

#[test]
fn depth_costs_no_stack() {
    let text = "[".repeat(1 << 20);
    assert_eq!(scan(&text, 128), Err(JsonError::TooDeep { limit: 128 }));
    assert_eq!(scan(&text, usize::MAX), Err(JsonError::Malformed { at: 1 << 20 }));
    let text = format!("{}{}", "[".repeat(128), "]".repeat(128));
    assert_eq!(scan(&text, 128).unwrap().depth, 128);
    assert!(scan(&text, 127).is_err());
}

#[test]
fn malformed_json_is_reported_with_its_line_and_column() {
    let text = "{\n  \"a\": x\n}";
    let Err(JsonError::Malformed { at }) = scan(text, 9) else { panic!("not refused") };
    assert_eq!(line_and_column(text, at), (2, 8));
}
