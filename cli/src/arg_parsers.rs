//! Arguments as people type and paste them: lists, files, secrets.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use hub_core::access::Scope;
use hub_core::parse;
use hub_types::command::ADDRESS_PLACEHOLDER;
use hub_types::enums::UnknownWord;
use serde_json::value::RawValue;
use url::Url;

use super::{Failure, yaml};

/// The most bytes of a file that is read whole, and of one message in a file. The hub takes no more in a
/// request.
pub(crate) const MAX_INPUT_BYTES: usize = 16 << 20;

/// Base URLs, separated by commas; none in an empty variable.
#[derive(Clone, Debug)]
pub(crate) struct Addresses(Vec<Url>);

impl Addresses {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text == ADDRESS_PLACEHOLDER {
            return Err(
                "is a placeholder: put an address such as http://10.0.0.5:9000 in its place".to_owned()
            );
        }
        parse::list(text).into_iter().map(parse::base_url).collect::<Result<Vec<_>, _>>().map(Self)
    }

    /// All URLs of a repeatable argument.
    pub(crate) fn all(given: &[Self]) -> Vec<Url> {
        given.iter().flat_map(|some| some.0.iter().cloned()).collect()
    }
}

/// Scopes, separated by commas or, as in a token, by spaces.
#[derive(Clone, Debug)]
pub(crate) struct Scopes(pub(crate) Vec<Scope>);

impl Scopes {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let valid_scopes = || Scope::ALL.map(<&str>::from).join(", ");
        let words = parse::list(text).into_iter().flat_map(str::split_whitespace);
        let scope = |word: &str| {
            word.parse::<Scope>().map_err(|_| format!("{word} is not a scope; known: {}", valid_scopes()))
        };
        words.map(scope).collect::<Result<Vec<_>, _>>().map(Self)
    }
}

/// The words of an argument that can be repeated, and can hold several words separated by commas.
pub(crate) fn split_list(given: &[String]) -> Vec<&str> {
    given.iter().flat_map(|text| parse::list(text)).collect()
}

/// Parses an enum of the API, and lists its `words` in the help.
pub(crate) fn one_of<T>(words: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: FromStr<Err = UnknownWord> + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(words.iter().copied()).try_map(|word: String| word.parse::<T>())
}

/// A number for a field of the API. One that does not fit is out of range too, and the hub says so.
pub(crate) fn saturate(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// The path, with the home folder in place of `~` or `$HOME`. Read every path of the command line with this:
/// the shell does not replace `~` in `--data=~/hub`.
pub(crate) fn expand_path(typed: &Path) -> Result<PathBuf, Failure> {
    let Some(text) = typed.to_str() else { return Ok(typed.to_owned()) };
    let home = std::env::var("HOME").ok();
    let meant = hub_node::config::resolve(text, home.as_deref());
    let (found, _) = meant.map_err(|error| Failure::Usage(format!("{text} {error}")))?;
    Ok(found.into())
}

/// The same for a path that may be missing; `None` for an empty variable.
pub(crate) fn optional_path(typed: Option<&Path>) -> Result<Option<PathBuf>, Failure> {
    typed.filter(|typed| !typed.as_os_str().is_empty()).map(expand_path).transpose()
}

/// The content of a file.
pub(crate) fn read_file(typed: &Path) -> Result<Vec<u8>, Failure> {
    read_file_up_to(typed, MAX_INPUT_BYTES)
}

fn read_file_up_to(typed: &Path, max_bytes: usize) -> Result<Vec<u8>, Failure> {
    let found = expand_path(typed)?;
    std::fs::File::open(&found)
        .and_then(|file| read_bounded(file, max_bytes))
        .map_err(|error| Failure::Usage(format!("{}: {error}", found.display())))
}

fn read_bounded(input: impl std::io::Read, max_bytes: usize) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        return Err(std::io::Error::other(format!("is larger than {} MiB", max_bytes >> 20)));
    }
    Ok(bytes)
}

/// An argument's text: itself, the file after `@`, or standard input for `-`.
pub(crate) fn text_or_file(argument: &str) -> Result<String, Failure> {
    match argument.strip_prefix('@') {
        Some(path) => read_text(Path::new(path)),
        None if argument == "-" => file_or_stdin(argument),
        None => Ok(argument.to_owned()),
    }
}

/// The text of a file, or of standard input for `-`.
pub(crate) fn file_or_stdin(file: &str) -> Result<String, Failure> {
    file_or_stdin_up_to(file, MAX_INPUT_BYTES)
}

/// The same for a file that holds more than one request.
pub(crate) fn file_or_stdin_up_to(file: &str, max_bytes: usize) -> Result<String, Failure> {
    if file != "-" {
        return decode(file, &read_file_up_to(Path::new(file), max_bytes)?);
    }
    let bytes = read_bounded(std::io::stdin(), max_bytes)
        .map_err(|error| Failure::Usage(format!("standard input: {error}")))?;
    decode("standard input", &bytes)
}

/// The text of a file.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    decode(path.display(), &read_file(path)?)
}

fn decode(name: impl std::fmt::Display, bytes: &[u8]) -> Result<String, Failure> {
    let text = parse::text(bytes).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    Ok(text.into_owned())
}

/// Checks that an argument is JSON. Returns its text unchanged, without the whitespace around it.
pub(crate) fn json_text(name: &str, argument: &str) -> Result<Box<RawValue>, Failure> {
    let text = text_or_file(argument)?;
    let json = if text == argument { parse::json(&text) } else { file_json(&text) };

    let file = argument.strip_prefix('@').map(|path| format!(" {path}")).unwrap_or_default();
    json.map_err(|error| Failure::Usage(format!("{name}{file} is not JSON: {error}")))
}

/// The JSON in a file. What goes wrong there differs from what goes wrong in a shell.
pub(crate) fn file_json(text: &str) -> Result<Box<RawValue>, String> {
    if text.trim().is_empty() {
        return Err("it is empty".to_owned());
    }
    let hinted = match parse::json(text) {
        Ok(json) => return Ok(json),
        Err(hinted) => hinted,
    };

    // This error counts the empty lines at the start, too.
    let Err(error) = serde_json::from_str::<&RawValue>(text) else { return Err(hinted) };
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    let rest = line.get(error.column().saturating_sub(1)..).unwrap_or_default();

    Err(if yaml::is_first_line(text) {
        "it looks like YAML".to_owned()
    } else if is_comment(rest) || rest.starts_with("/*") {
        format!("line {} has a comment: remove it", error.line())
    } else {
        // Keeps the hint that follows the parser's error.
        let hint = hinted.find(" (").map_or("", |start| &hinted[start..]);
        format!("{error}{hint}")
    })
}

/// Whether a whole line is a comment.
pub(crate) fn is_comment(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with('#') || line.starts_with("//")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_kept_as_it_came() {
        let json = |text: &str| json_text("--content", text);
        assert_eq!(json(" {\"b\": 1.50, \"a\":2}\n").unwrap().get(), "{\"b\": 1.50, \"a\":2}");
        let error = json("hello").unwrap_err();
        assert_eq!(error.exit(), super::super::Exit::Usage);
        assert!(error.to_string().contains("needs quotes"));
    }

    #[test]
    fn files_are_read_as_they_were_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let argument = format!("@{}", file.path().display());
        let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        for saved in [b"[1]".to_vec(), "\u{feff}[1]\r\n".into(), wide("\u{feff}[1]\r\n")] {
            std::fs::write(file.path(), saved).unwrap();
            assert_eq!(json_text("--file", &argument).unwrap().get(), "[1]");
        }
        std::fs::write(file.path(), b"[\n\"caf\xe9\"]").unwrap();
        let error = text_or_file(&argument).unwrap_err().to_string();
        assert!(error.contains("0xE9 in line 2") && error.contains(&argument[1..]), "{error}");
        assert_eq!(text_or_file("@/nowhere/at/all").unwrap_err().exit(), super::super::Exit::Usage);
    }

    #[test]
    fn a_file_that_is_not_json_gets_its_true_cause() {
        for (text, cause) in [
            ("\n", "it is empty"),
            ("name: stock\n", "it looks like YAML"),
            ("# stock\n{}", "line 1 has a comment: remove it"),
            ("\n{\"a\": 1 /* one */}", "line 2 has a comment: remove it"),
            ("\n\n{'a': 1}", "line 3 column 2 (JSON needs double quotes: \")"),
        ] {
            let error = file_json(text).unwrap_err();
            assert!(error.ends_with(cause), "{text:?}: {error}");
        }
    }

    #[test]
    fn lists_are_the_same_everywhere() {
        let addresses = |text: &str| {
            Addresses::parse(text)
                .map(|found| Addresses::all(&[found]).iter().map(Url::to_string).collect::<Vec<_>>())
        };
        assert_eq!(
            addresses("127.0.0.1:8200, hub-2:8200\r").unwrap(),
            ["http://127.0.0.1:8200/", "http://hub-2:8200/"]
        );
        assert!(addresses("").unwrap().is_empty());
        assert_eq!(split_list(&["a, b".to_owned(), "c".to_owned()]), ["a", "b", "c"]);
        for text in
            ["messages:send, messages:read", "messages:send messages:read", "\"messages:send,messages:read\""]
        {
            assert_eq!(Scopes::parse(text).unwrap().0, [Scope::MessagesSend, Scope::MessagesRead], "{text}");
        }
        assert!(Scopes::parse("messages:sned").unwrap_err().contains("messages:send"));
    }
}
