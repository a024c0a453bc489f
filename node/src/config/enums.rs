//! Settings with a fixed set of values.

use std::io::IsTerminal;

use super::value::{Raw, Setting, ValueKind};

macro_rules! words {
    ($($(#[$doc:meta])* $type:ident { $($(#[$word_doc:meta])* $name:ident = $word:literal),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $type {
            $($(#[$word_doc])* $name,)*
        }

        impl $type {
            /// Its name in the configuration.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $word,)*
                }
            }
        }

        impl Setting for $type {
            const FORM: ValueKind = ValueKind::Text;
            fn parse(raw: &Raw) -> Result<Self, String> {
                match raw.text().to_ascii_lowercase().as_str() {
                    $($word => Ok(Self::$name),)*
                    _ => Err(format!("must be one of {}", [$($word),*].join(", "))),
                }
            }
        }
    )*};
}

words! {
    /// The format of log lines.
    LogFormat {
        /// Text on a terminal, JSON elsewhere.
        Auto = "auto",
        /// For people to read.
        Text = "text",
        /// One JSON object per line.
        Json = "json",
    }
    /// Heartbeat and election times of both raft groups.
    RaftProfile {
        /// Heartbeat 50 ms, election 200-400 ms.
        Default = "default",
        /// Heartbeat 50 ms, election 150-250 ms: a quiet network and machines that are not overloaded.
        Fast = "fast",
        /// Heartbeat 500 ms, election 2-4 s: between sites.
        Wan = "wan",
    }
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
