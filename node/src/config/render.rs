//! The configuration as text: the commented default file, and the effective settings.

use std::fmt::Write;

use hub_core::parse::{boolean, list, number};

use super::sections::{KEYS, SECTIONS};
use super::value::ValueKind;
use super::{Loaded, SettingSpec, Source};

/// A configuration file with every setting, its default and its meaning. As is, it changes nothing.
#[must_use]
pub fn default_toml() -> String {
    let mut text = String::from(
        "# message-hub.toml: every setting with its default. Remove a `#` to change one.\n\
         # The environment overrides this file (MESSAGE_HUB_SECTION__KEY, and the names given here), and flags override both.\n\
         # A secret can be given by file: NAME_FILE in the environment, name_file here.\n\
         # After a change, restart the node. For settings marked `reload`, SIGHUP (`systemctl reload`) is enough.\n",
    );
    for (section, doc) in SECTIONS {
        text.push('\n');
        for line in *doc {
            let _ = writeln!(text, "#{line}");
        }
        let _ = writeln!(text, "[{section}]");
        for key in KEYS.iter().filter(|key| key.section == *section) {
            for line in key.doc {
                let _ = writeln!(text, "#{line}");
            }
            if let Some(env) = key.env {
                let _ = writeln!(
                    text,
                    "# Environment: {env}{}",
                    if key.secret { format!(" or {env}_FILE") } else { String::new() }
                );
            }
            let mark = if key.reload { "  # reload" } else { "" };
            let _ = writeln!(text, "#{} = {}{mark}", key.name, to_toml(key.form, key.default));
        }
    }
    text
}

/// The effective settings, without secrets. Comments say where each non-default value came from, and mark
/// settings that a running node can reload.
#[must_use]
pub fn show(loaded: &Loaded) -> String {
    let mut text = String::from(
        "# On SIGHUP, a running node reloads the settings marked `reload`. The others need a restart.\n\n",
    );
    for (position, (section, _)) in SECTIONS.iter().enumerate() {
        let _ = writeln!(text, "{}[{section}]", if position > 0 { "\n" } else { "" });
        for key in KEYS.iter().filter(|key| key.section == *section) {
            let origin = loaded.origins.get(&key.path()).map(|found| &found.source);
            let origin = origin.filter(|source| **source != Source::Default).map(ToString::to_string);
            let notes: Vec<String> =
                origin.into_iter().chain(key.reload.then(|| "reload".to_owned())).collect();
            let _ = write!(text, "{} = {}", key.name, value(key, loaded));
            if !notes.is_empty() {
                let _ = write!(text, "  # {}", notes.join("; "));
            }
            text.push('\n');
        }
    }
    text
}

/// One setting with its value, for a log line: `section.key = value`. For a secret, only its name.
#[must_use]
pub fn assignment(key: &SettingSpec, loaded: &Loaded) -> String {
    if key.secret { key.path() } else { format!("{} = {}", key.path(), value(key, loaded)) }
}

/// The effective value as written in the file; that of a secret is left out.
fn value(key: &SettingSpec, loaded: &Loaded) -> String {
    let found = loaded.origins.get(&key.path()).map(|found| found.raw.text());
    let value = found.as_deref().unwrap_or(key.default);
    if key.secret && !value.is_empty() { "\"<redacted>\"".to_owned() } else { to_toml(key.form, value) }
}

/// A value as written in the file.
fn to_toml(form: ValueKind, value: &str) -> String {
    let quoted = |text: &str| toml::Value::String(text.to_owned()).to_string();
    match form {
        ValueKind::Number if value.is_empty() => quoted(value),
        ValueKind::Number => number(value).map_or_else(|_| value.to_owned(), |number| number.to_string()),
        ValueKind::Bool => boolean(value).map_or_else(|| value.to_owned(), |on| on.to_string()),
        ValueKind::Text => quoted(value),
        ValueKind::Table if value.is_empty() => "{}".to_owned(),
        ValueKind::TableList if value.is_empty() => "[]".to_owned(),
        ValueKind::Table | ValueKind::TableList => serde_json::from_str::<toml::Value>(value)
            .map_or_else(|_| quoted(value), |tables| tables.to_string()),
        ValueKind::List => {
            let items: Vec<_> = list(value).into_iter().map(quoted).collect();
            format!("[{}]", items.join(", "))
        }
    }
}
