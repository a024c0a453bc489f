//! Arguments as people type and paste them: lists, files, secrets.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use hub_core::access::Scope;
use hub_core::parse;
use hub_types::command::ADDRESS_PLACEHOLDER;
use url::Url;

use super::Failure;

/// The most bytes of a file that is read whole, and of one message in a file. The hub takes no more in a request.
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
        let valid_scopes = || Scope::ALL.map(Scope::as_str).join(", ");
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

/// The path, with the home folder in place of `~` or `$HOME`. Read every path of the command line with this: the shell does not
/// replace `~` in `--data=~/hub`.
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
    let found = expand_path(typed)?;
    std::fs::File::open(&found)
        .and_then(read_bounded)
        .map_err(|error| Failure::Usage(format!("{}: {error}", found.display())))
}

fn read_bounded(input: impl std::io::Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(MAX_INPUT_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_INPUT_BYTES {
        return Err(std::io::Error::other(format!("is larger than {} MiB", MAX_INPUT_BYTES >> 20)));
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
    if file != "-" {
        return read_text(Path::new(file));
    }
    let bytes =
        read_bounded(std::io::stdin()).map_err(|error| Failure::Usage(format!("standard input: {error}")))?;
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
pub(crate) fn json_text(name: &str, argument: &str) -> Result<Box<serde_json::value::RawValue>, Failure> {
    let text = text_or_file(argument)?;
    let file = argument.strip_prefix('@').map(|path| format!(" {path}")).unwrap_or_default();
    parse::json(&text).map_err(|error| Failure::Usage(format!("{name}{file} is not JSON: {error}")))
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
