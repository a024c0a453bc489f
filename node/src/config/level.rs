//! The log level, in the terms of this program, Python, syslog and others.

use std::fmt;
use std::ops::Deref;

use hub_core::parse;

use super::value::{Raw, Setting, ValueKind};

/// Each level with its synonyms.
const LEVEL_ALIASES: [(&str, &[&str]); 6] = [
    ("off", &["none", "0"]),
    ("error", &["err", "severe", "critical", "crit", "fatal", "panic", "alert", "emergency", "emerg", "1"]),
    ("warn", &["warning", "2"]),
    ("info", &["information", "informational", "notice", "3"]),
    ("debug", &["4"]),
    ("trace", &["5"]),
];

/// The modules that can be selected by name alone: those of the program, and libraries that log.
const MODULES: [&str; 22] = [
    "hub_api",
    "hub_console",
    "hub_core",
    "hub_node",
    "hub_outbound",
    "hub_raft",
    "hub_telemetry",
    "hub_storage",
    "hub_tls",
    "message_hub",
    "openraft",
    "raft_log",
    "chunked_wal",
    "h2",
    "hyper",
    "tonic",
    "tower",
    "sqlx",
    "lapin",
    "redis",
    "rustls",
    "axum",
];

/// Which log lines are written, in filter syntax: `info`, or `info,hub_raft=debug`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevel(String);

impl Deref for LogLevel {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

/// The level that a word means.
fn parse_level(word: &str) -> Result<&'static str, String> {
    let small = word.to_ascii_lowercase();
    let found =
        LEVEL_ALIASES.iter().find(|(level, others)| *level == small || others.contains(&small.as_str()));
    found.map(|(level, _)| *level).ok_or_else(|| {
        format!("must be error, warn, info, debug or trace, not {word}; for one module, write {word}=debug")
    })
}

/// Whether it names one of the modules, a part of one (`hub_raft::group`), or a library that belongs to one
/// (`hyper_util`).
fn is_module(word: &str) -> bool {
    let rest = MODULES.iter().find_map(|module| word.strip_prefix(*module));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::") || rest.starts_with('_'))
}

/// One part of the filter: a level, a module, or a module with its level.
fn parse_directive(part: &str) -> Result<String, String> {
    match part.split_once('=') {
        Some((module, word)) => Ok(format!("{}={}", parse::value(module), parse_level(parse::value(word))?)),
        None if is_module(part) => Ok(part.to_owned()),
        None => parse_level(part).map(str::to_owned),
    }
}

impl Setting for LogLevel {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let text = raw.text();
        // A filter by span fields contains commas and equals signs of its own.
        if text.contains(['[', '{']) {
            return Ok(Self(text));
        }
        let parts: Vec<String> =
            parse::list(&text).into_iter().map(parse_directive).collect::<Result<_, _>>()?;
        Ok(Self(if parts.is_empty() { "info".to_owned() } else { parts.join(",") }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_can_be_selected_by_its_name_alone() {
        for level in ["warn,hub_telemetry", "warn,hub_node_workers"] {
            assert_eq!(&*LogLevel::parse(&Raw::Text(level.to_owned())).unwrap(), level);
        }
    }
}
