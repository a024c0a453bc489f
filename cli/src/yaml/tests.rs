//! Values that YAML reads differently from people.

use serde_json::{Value, json};

use super::*;

fn read(text: &str) -> Result<Parsed<Vec<Value>>, String> {
    parse(text, Schema::ANY)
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
    for code in
        ["+15550100", "2026_01", "2026_001", "01.10", "1.10", "+5", "0x1F", "12e3", &"1234567890".repeat(5)]
    {
        for text in ["content: {ä: [CODE]}", "shared: &code CODE\r\ncontent:\r\n  ä:\r\n  - *code\r\n"] {
            let error = read(&text.replace("CODE", code)).unwrap_err();
            assert!(error.starts_with("content.ä.0: ") && error.contains(&format!("\"{code}\"")), "{error}");
        }
        assert_eq!(read(&format!("content: '{code}'")).unwrap().value, [json!({ "content": code })]);
    }
}

#[test]
fn a_number_may_have_any_spelling_where_a_type_is_known() {
    let schema = Schema { is_free_form: |keys| keys.contains(&"content"), ..Schema::ANY };

    assert_eq!(parse::<Value>("rate: 0.50", schema).unwrap().value, [json!({"rate": 0.5})]);
    assert!(parse::<Value>("content: {rate: 0.50}", schema).is_err());
}

#[test]
fn what_is_clear_gets_no_warning() {
    let text = "\
timeout_ms: 30_000 # half a minute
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
fn a_variable_stays_as_written_with_a_warning() {
    for written in ["eu-${REGION}", "${REGION:-eu}", "Bearer $API_KEY"] {
        let Parsed { value, warnings } = read(&format!("a: 1\nb: {written}")).unwrap();

        assert_eq!(value[0]["b"], written);
        assert!(warnings.len() == 1 && warnings[0].starts_with("line 2: variables"), "{warnings:?}");
    }
}

#[test]
fn text_that_would_be_cut_is_refused_with_its_line() {
    for (value, cause) in [
        (" Order #5", "line 2: # begins"),
        (" #alerts", "line 2: # begins"),
        ("\n  - Köln\n  - #alerts", "line 4: # begins"),
        (" {title: Hello, world}", "line 2: an entry between"),
        (" {title: Hello, world , n: 1}", "line 2: an entry between"),
    ] {
        for line_end in ["\n", "\r\n"] {
            let error = read(&format!("ä: 1\nb:{value}\nc: 1").replace('\n', line_end)).unwrap_err();
            assert!(error.starts_with(cause), "{value}: {error}");
        }
    }

    let kept = read("- 'Order #5' # one\n- #two\n  a: {title: 'Hello, world', b: }\n- # three\n").unwrap();
    assert_eq!(kept.value, [json!(["Order #5", {"a": {"title": "Hello, world", "b": null}}, null])]);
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
