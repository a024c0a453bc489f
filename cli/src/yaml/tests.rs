//! Values that YAML reads differently from people.

use serde_json::{Value, json};

use super::*;

fn read(text: &str) -> Result<Parsed<Vec<Value>>, String> {
    parse(text, |_| false)
}

#[test]
fn a_tag_is_refused_instead_of_dropped() {
    for value in [
        "!include body.json",
        "!ENV REGION",
        "!env REGION",
        "!Sub [a]",
        "!Map\n  a: 1",
        "!!python/str a",
        "!s3cret",
    ] {
        let error = read(&format!("a: 1\ncontent: {value}")).unwrap_err();
        assert!(error.starts_with("line 2: tags") && !error.contains("s3cret"), "{value}: {error}");
    }
    assert_eq!(read("[!!str 1, ! 2, !!int '3', '!a']").unwrap().value, [json!(["1", "2", 3, "!a"])]);
}

#[test]
fn a_code_is_not_taken_for_a_number() {
    for code in ["+15550100", "2026_01", "2026_001", "01.10", &"1234567890".repeat(5)] {
        for text in ["content: {ä: [CODE]}", "shared: &code CODE\r\ncontent:\r\n  ä:\r\n  - *code\r\n"] {
            let error = read(&text.replace("CODE", code)).unwrap_err();
            assert!(error.starts_with("content.ä.0: ") && error.contains(&format!("\"{code}\"")), "{error}");
        }
        assert_eq!(read(&format!("content: '{code}'")).unwrap().value, [json!({ "content": code })]);
    }
}

#[test]
fn a_number_that_may_be_text_stays_a_number_with_a_warning() {
    for (written, number) in
        [("+5", json!(5)), ("0x1F", json!(31)), ("1.10", json!(1.1)), ("12e3", json!(12e3))]
    {
        let Parsed { value, warnings } = read(&format!("metadata: {{a: {written}}}")).unwrap();
        assert_eq!(value, [json!({"metadata": {"a": number}})]);
        assert!(warnings.len() == 1 && warnings[0].starts_with("metadata.a: "), "{warnings:?}");
    }
}

#[test]
fn what_is_clear_gets_no_warning() {
    let text = "\
timeout_ms: 3_0000 # a setting is a number
content: #its fields
  numbers: [-1_000_000, 1.5, 2.0, 2.5e-7, 1e+21]
  texts: [2026-01-01, 10.0.0.1, 007, a#b, 'a #b', $5, '${name}']
  nothing:
";
    let Parsed { value, warnings } = read(text).unwrap();

    assert_eq!(warnings, [""; 0]);
    assert_eq!(value[0]["timeout_ms"], 30_000);
    assert_eq!(value[0]["content"]["numbers"], json!([-1_000_000, 1.5, 2.0, 2.5e-7, 1e21]));
}

#[test]
fn a_variable_and_text_that_became_a_comment_get_a_warning() {
    for (value, cause) in [
        ("eu-${REGION}", "variables"),
        ("'${REGION:-eu}'", "variables"),
        ("Bearer $API_KEY", "variables"),
        ("Order #5", "# begins"),
        ("#alerts", "# begins"),
    ] {
        let warnings = read(&format!("a: 1\nb: {value}\nc: 1")).unwrap().warnings;
        assert!(
            warnings.len() == 1 && warnings[0].starts_with(&format!("line 2: {cause}")),
            "{value}: {warnings:?}"
        );
    }
}

#[test]
fn a_value_that_needs_quotes_is_told_so() {
    for value in ["[*.created]", "[ä, *]", "*/5 * * * *", "* * * * *", "@daily"] {
        let error = read(&format!("a: 1\nb: {value}")).unwrap_err();
        assert!(error.contains("line 2 in quotes"), "{value}: {error}");
    }

    let error = read("content: 123456789012345678901234").unwrap_err();
    assert!(error.ends_with("put it in quotes"), "{error}");

    let error = read("a: &often x\ncron: *often\nb: [").unwrap_err();
    assert!(!error.contains("in quotes"), "{error}");
}

#[test]
fn more_values_than_the_parser_takes_by_default_are_read() {
    let shared = format!("- &shared [{}]\n", "1,".repeat(1_100));
    let documents = read(&(shared + &"- *shared\n".repeat(1_000))).unwrap().value;

    assert_eq!(documents[0][1_000][1_099], 1);
}
