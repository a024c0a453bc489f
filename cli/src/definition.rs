//! A file that defines one thing, such as a saga: JSON, which may have comment lines, or YAML.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::arg_parsers::{self, is_comment};
use crate::yaml::{self, Parsed, Schema};
use crate::{Failure, output};

/// The definition in a file, or in standard input for `-`, as JSON.
pub(crate) fn read(file: &str) -> Result<String, Failure> {
    to_json(file, &arg_parsers::file_or_stdin(file)?)
}

/// The same as a `T`. An error names the line and the field.
pub(crate) fn read_as<T: DeserializeOwned>(file: &str) -> Result<T, Failure> {
    let text = arg_parsers::file_or_stdin(file)?;
    let json: Value = serde_json::from_str(&to_json(file, &text)?)
        .map_err(|error| Failure::Usage(format!("{file}: {error}")))?;

    serde_path_to_error::deserialize(json).map_err(|error| {
        let line =
            yaml::line_of(&text, error.path()).map(|line| format!("line {line}: ")).unwrap_or_default();
        Failure::Usage(format!("{file}: {line}{error}"))
    })
}

fn to_json(file: &str, text: &str) -> Result<String, Failure> {
    let Parsed { value, warnings } =
        parse(text).map_err(|error| Failure::Usage(format!("{file}: {error}")))?;

    for warning in warnings {
        output::note(&format!("warning: {file}: {warning}"));
    }
    Ok(value)
}

fn parse(text: &str) -> Result<Parsed<String>, String> {
    // A comment leaves an empty line, so that an error names the right one.
    let without_comments: String =
        text.split_inclusive('\n').map(|line| if is_comment(line) { "\n" } else { line }).collect();

    // Much broken JSON is valid YAML with another meaning, so the first sign decides.
    let first = without_comments.trim_start().chars().next();
    if matches!(first, None | Some('{' | '[' | '/' | '\'')) {
        let json =
            arg_parsers::file_json(&without_comments).map_err(|cause| format!("is not JSON: {cause}"))?;
        return Ok(Parsed { value: json.get().to_owned(), warnings: Vec::new() });
    }

    let Parsed { value: documents, warnings } = yaml::parse::<Value>(text, Schema::ANY)?;
    match documents.as_slice() {
        [document] if document.is_object() => Ok(Parsed { value: document.to_string(), warnings }),
        [] | [_] => Err("must have entries such as `name: value`, in YAML or in JSON".to_owned()),
        _ => Err(format!("has {} YAML documents instead of one", documents.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_with_comment_lines_and_yaml_are_read() {
        for text in [
            "{\"steps\":[\"#1\"]}",
            "# An order\r\n// of one step\r\n{\"steps\":[\"#1\"]}\r\n  # end",
            "# An order\nsteps:\n  - '#1'\n",
            "---\nsteps: ['#1']\n---\n",
        ] {
            assert_eq!(parse(text).unwrap().value, r##"{"steps":["#1"]}"##, "{text:?}");
        }
    }

    #[test]
    fn a_mistake_is_refused_with_its_cause_and_its_line() {
        for (text, cause) in [
            ("", "it is empty"),
            ("pay,ship\n", "must have entries"),
            ("# nothing yet\n", "it is empty"),
            ("# An order\n\n{\"pivot\": tru}", "line 3"),
            ("{\n\"steps\": [] // none\n}", "line 2 has a comment"),
            ("on_end:\n  context: 1.10", "on_end.context: YAML reads 1.10 as the number 1.1"),
            ("from_hub:\n- body: {version: 1.10}", "from_hub.0.body.version: YAML reads"),
            ("steps: []\n---\nsteps: []", "2 YAML documents"),
            ("steps:\n- content: !include body.json", "line 2: tags"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(cause) && !error.contains("needs quotes"), "{text:?}: {error}");
        }
    }
}
