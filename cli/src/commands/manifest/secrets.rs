//! The secrets among a service's settings: reads those that a manifest refers to, and hides them in output.

use std::path::{Path, PathBuf};

use hub_core::parse;
use serde::Deserialize;
use serde_json::Value;

use super::Fields;
use crate::arg_parsers;

/// Stands for the value of a header. In a registration, it keeps the registered value.
const HIDDEN: &str = "(hidden)";
/// The settings that have `headers`.
const HEADER_SECTIONS: [&str; 2] = ["delivery", "health_check"];

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum SecretSource {
    Env(String),
    File(PathBuf),
}

/// Replaces each `{env: NAME}` and `{file: PATH}` with its value. Paths are relative to `folder`.
pub(super) fn resolve(settings: &mut Fields, folder: &Path) -> Result<(), String> {
    if let Some(secret) = settings.get_mut("signing_secret") {
        *secret = read(secret, folder).map_err(|error| format!("signing_secret: {error}"))?;
    }

    for (field, value) in headers(settings) {
        if value.is_object() {
            *value = read(value, folder).map_err(|error| format!("{field}: {error}"))?;
        } else if value.as_str().is_some_and(has_placeholder) {
            // The difference hides the value, so nobody would notice.
            return Err(format!(
                "{field}: variables are not replaced: write {{env: NAME}} or {{file: PATH}} for the whole value"
            ));
        }
    }
    Ok(())
}

/// Whether these keys of a manifest lead to a secret. There, `!env NAME` is read as `{env: NAME}`, and
/// `!file` likewise.
pub(super) fn is_secret(keys: &[&str]) -> bool {
    match keys {
        ["services", _, "signing_secret"] => true,
        ["services", _, section, "headers", _] => HEADER_SECTIONS.contains(section),
        _ => false,
    }
}

/// Whether a shell or a template engine should have replaced a part of it.
fn has_placeholder(text: &str) -> bool {
    [("${", "}"), ("$(", ")"), ("{{", "}}")]
        .into_iter()
        .any(|(start, end)| text.split_once(start).is_some_and(|(_, rest)| rest.contains(end)))
}

/// Replaces the value of each header.
pub(super) fn hide(settings: &mut Fields) {
    headers(settings).for_each(|(_, value)| *value = HIDDEN.into());
}

/// The value of a field such as `retry.cap_ms`, unless it is that of a header.
pub(super) fn shown(field: &str, value: &Value) -> Value {
    let field = field.strip_prefix("overridden.").unwrap_or(field);
    let is_header =
        field.split_once(".headers.").is_some_and(|(section, _)| HEADER_SECTIONS.contains(&section));
    if is_header { HIDDEN.into() } else { value.clone() }
}

/// Each header, with the name of its field.
fn headers(settings: &mut Fields) -> impl Iterator<Item = (String, &mut Value)> {
    let sections = settings.iter_mut().filter(|(section, _)| HEADER_SECTIONS.contains(&section.as_str()));
    sections.flat_map(|(section, fields)| {
        let headers = fields.get_mut("headers").and_then(Value::as_object_mut).into_iter().flatten();
        headers.map(move |(name, value)| (format!("{section}.headers.{name}"), value))
    })
}

fn read(source: &Value, folder: &Path) -> Result<Value, String> {
    let (name, text) = match SecretSource::deserialize(source) {
        Ok(SecretSource::Env(name)) => {
            let value = std::env::var_os(&name)
                .ok_or_else(|| format!("the environment variable {name} is not set"))?;
            let text = value.into_string().map_err(|_| format!("{name} is not UTF-8"))?;
            (name, text)
        }
        Ok(SecretSource::File(path)) => {
            let text =
                arg_parsers::expand_path(&path).and_then(|path| arg_parsers::read_text(&folder.join(path)));
            (path.display().to_string(), text.map_err(|error| error.to_string())?)
        }
        // The parser's error would quote the value.
        Err(_) => {
            return Err(
                "must be {env: NAME} or {file: PATH}, so that the secret stays out of the file".to_owned()
            );
        }
    };
    match parse::value(&text) {
        "" => Err(format!("{name} is empty")),
        value => Ok(value.into()),
    }
}
