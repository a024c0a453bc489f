//! Settings with a fixed set of values.

use std::io::IsTerminal;
use std::str::FromStr;

use strum::{EnumString, VariantNames};

use super::value::{Raw, Setting, ValueKind};

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum LogFormat {
    /// Text on a terminal, JSON elsewhere.
    Auto,
    /// For people to read.
    Text,
    /// One JSON object per line.
    Json,
}

/// Heartbeat and election times of both raft groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum RaftProfile {
    /// Heartbeat 50 ms, election 200-400 ms.
    Default,
    /// Heartbeat 50 ms, election 150-250 ms: a quiet network and machines that are not overloaded.
    Fast,
    /// Heartbeat 500 ms, election 2-4 s: between sites.
    Wan,
}

impl LogFormat {
    /// Whether lines are JSON: if configured, or if stderr is not a terminal.
    #[must_use]
    pub fn is_json(self) -> bool {
        match self {
            Self::Auto => !std::io::stderr().is_terminal(),
            Self::Text => false,
            Self::Json => true,
        }
    }
}

impl Setting for LogFormat {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        parse_word(raw)
    }
}

impl Setting for RaftProfile {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        parse_word(raw)
    }
}

fn parse_word<T: FromStr + VariantNames>(raw: &Raw) -> Result<T, String> {
    raw.text().to_ascii_lowercase().parse().map_err(|_| format!("must be one of {}", T::VARIANTS.join(", ")))
}
