//! Files as people cut, join, export and save them.

use super::*;

fn open(bytes: impl AsRef<[u8]>) -> Result<MessageReader, Failure> {
    MessageReader::open(io::Cursor::new(bytes.as_ref().to_vec()))
}

/// The line of each entry, with its JSON or its error.
fn read(bytes: impl AsRef<[u8]>) -> Vec<String> {
    let mut reader = open(bytes).unwrap();
    std::iter::from_fn(|| reader.next().unwrap())
        .map(|entry| format!("{} {}", entry.line, entry.text.unwrap_or_else(|cause| cause)))
        .collect()
}

#[track_caller]
fn assert_starts(bytes: impl AsRef<[u8]>, starts: &[&str]) {
    let found = read(bytes);
    assert!(
        found.len() == starts.len()
            && found.iter().zip(starts).all(|(entry, start)| entry.starts_with(start)),
        "{found:#?}"
    );
}

#[test]
fn a_file_is_read_however_it_was_saved() {
    let expected = [r#"2 {"priority":5}"#, r#"4 {"priority":5}"#];
    for text in [
        "\n{\"priority\":5}\n\n {\"priority\":5}",
        "\n\u{feff}[{\"priority\":5},\n]\n\u{feff}[{\"priority\":5}]",
        "Priority;;\n5.0;;\n;;\n05\n",
        "priority\n5,\n\u{feff}priority\n5\n",
        "# \"urgent, [first\n{\"priority\":5}\n  // {\"priority\":1}\n{\"priority\":5}\n# end",
        "// all\n[{\"priority\":5}, // first\n# second\n{\"priority\":5}]",
        "\tpriority\n0\t5\n\n1\t5\n",
    ] {
        for line_end in ["\n", "\r\n", "\r"] {
            let text = format!("\u{feff}{}", text.replace('\n', line_end));
            assert_eq!(read(&text), expected, "{text:?}");
            assert_eq!(
                read(text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()),
                expected,
                "{text:?}"
            );
        }
    }
    assert!(read(" \n").is_empty() && read("").is_empty() && read("[]").is_empty());
}

#[test]
fn a_title_and_empty_rows_above_the_header_are_skipped() {
    for above in ["Orders\n\n", "Orders, March;;\n;;\n", "Report: March\nExported on;2027-03-31\n", "\n;;\n"]
    {
        let found = read(format!("{above}target;type;priority\nstock;t;5\n"));

        assert_eq!(found, [r#"4 {"message_type":"t","priority":5,"target_service":"stock"}"#], "{above:?}");
    }
}

#[test]
fn cells_keep_their_text() {
    let text =
        "sep=;\ncontent.zip;content.name;Metadata.Correlation_ID\n007; \"Lovelace; \"\"Ada\"\"\r\n\" ;27\"\n";
    assert_eq!(
        read(text),
        [
            r#"3 {"content":{"name":"Lovelace; \"Ada\"\r\n","zip":"007"},"metadata":{"correlation_id":"27\""}}"#
        ]
    );
    assert_starts(
        "content,metadata\n\"{\"\"b\"\":1.0, \"\"a\"\":2}\",\nhello,\n",
        &[r#"2 {"content":{"b":1.0, "a":2}}"#, "3 content: is not JSON"],
    );
}

#[test]
fn blanks_around_a_cell_count_only_within_quotes() {
    assert_eq!(
        read("content.a, content. b ,content.c\n a , b c, \" d \"\n"),
        [r#"2 {"content":{"a":"a","b":"b c","c":" d "}}"#]
    );
}

#[test]
fn a_table_has_comments_only_above_its_header() {
    assert_eq!(read("# orders; all; new\ncontent.a\n#7\n"), [r##"3 {"content":{"a":"#7"}}"##]);
}

#[test]
fn a_joined_table_brings_its_own_columns() {
    assert_eq!(
        read("content.a,type\n1,x\ntype,content.a\nx,1\n"),
        [2, 4].map(|line| format!(r#"{line} {{"content":{{"a":"1"}},"message_type":"x"}}"#))
    );
    assert_starts("target,type\ntarget,topic\n", &["2 {"]);
    assert_starts("content.a\n1content.a\n2\n", &["2 ends with the header", "3 {"]);
}

#[test]
fn an_unclosed_quote_is_refused_at_the_line_where_it_opens() {
    for rest in ["Grace,ok\nAlan,ok", "Grace,\"ok\"\nAlan,ok\n"] {
        assert_starts(
            format!("content.name,content.note\nBo,ok\nAda,\"rush order\n{rest}"),
            &["2 {", "3 a quote opens here"],
        );
    }
    let mut endless = MessageReader::open(io::Cursor::new("content\n\"").chain(io::repeat(b'x'))).unwrap();
    assert!(endless.next().unwrap().unwrap().text.unwrap_err().contains("quote"));
}

#[test]
fn a_row_with_shifted_columns_is_refused() {
    assert_starts(
        "content.a,content.b\n1,2\nLovelace, Ada,\n\"1\"2,3\n4",
        &["2 {", "3 has 3 columns", "4 column 1 goes on", "5 has only 1 of 2"],
    );
    assert_starts(",ttl_seconds\nAda,1\n0,5.000\n", &["2 column 1 has a value", "3 ttl_seconds"]);
}

#[test]
fn a_wrong_header_or_format_sends_nothing() {
    for (start, expected) in [
        ("target,nmae", "content.nmae"),
        ("traget", "known: target (target_service)"),
        ("target,target_service", "two columns"),
        ("content,content.a", "two columns"),
        ("content.a,content.a", "two columns"),
        ("PK\u{3}\u{4}\0", "save it as CSV"),
        ("t\0y\0", "UTF-8"),
        ("```csv\ntarget\nstock\n```", "line 1: this is a Markdown code fence"),
        ("Orders\ntraget,type\nstock,t", "line 2: the column \"traget\""),
        ("stock,t\ntarget,type\nstock,t", "line 1: the column \"stock\""),
        ("# orders\n- target: stock", "line 2: this looks like YAML"),
    ] {
        assert!(open(start).err().unwrap().to_string().contains(expected), "{start}");
    }
}

#[test]
fn json_messages_are_found_whatever_they_hold() {
    let found = read("[\r\n {\"a\": [1, \"],}\\\\\\\"\"]},\n\n{\n\"b\": 2}, 3,\n]\n{\n \"c\": [\n{}\n]\n}\n");
    assert_eq!(
        found,
        ["2 {\"a\": [1, \"],}\\\\\\\"\"]}", "4 {\n\"b\": 2}", "5 3", "7 {\n \"c\": [\n{}\n]\n}"]
    );
}

#[test]
fn an_array_that_was_cut_is_refused_from_there_on() {
    assert_starts("[{},\n{\"a\"", &["1 {}", "2 a bracket is never closed"]);
    assert_starts("[{},\n{}", &["1 {}", "2 {}", "2 a bracket is never closed"]);
    assert_starts("[{\n\"a:1},\n{}]", &["1 a quote in line 2"]);
}

#[test]
fn a_line_that_is_too_long_or_garbled_does_not_hide_the_next() {
    let bytes =
        [b"{\"a\":\"".as_slice(), &vec![b'x'; MAX_INPUT_BYTES], b"\"}\n{\"b\":\"\xe9\"}\n{}"].concat();
    assert_starts(bytes, &["1 is longer", "2 is not UTF-8", "3 {}"]);
}
