//! Configuration: defaults < `message-hub.toml` < environment < flags. Everything is read and validated
//! before anything else happens. [`load`] reports every mistake with its source.

mod caller;
mod enums;
mod error;
mod filter;
mod flags;
mod issuers;
mod layers;
mod level;
mod paths;
mod render;
mod schema;
mod sections;
mod validate;
mod value;
mod web_origin;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use caller::CallerMapping;
pub use enums::{LogFormat, RaftProfile};
use error::Diagnostics;
pub use error::{ConfigErrors, Problem, Source};
pub use filter::filter;
pub use flags::{ServeFlags, file_name};
use hub_core::parse::EncodingError;
pub use issuers::{Grants, Issuer, Issuers};
pub use level::LogLevel;
pub use paths::resolve;
pub use render::{assignment, default_toml, show};
pub use schema::SettingSpec;
pub use sections::{
    Auth, Config, Delivery, KEYS, Limits, Log, Messages, Node, Postgres, RabbitMq, Raft, RaftTls, Redis,
    Rest, RestTls, SECTIONS, Targets,
};
pub use validate::{is_safe_for_keys, with_key_file};
pub use value::{ByteSize, HostPort, Raw, Seconds, Secret, Setting};
pub use web_origin::WebOrigin;

/// The file that is read when no other is named, if it exists.
pub const DEFAULT_FILE: &str = "message-hub.toml";

/// Where settings come from. Plain data, so that a test can supply everything.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The file named explicitly; it must exist.
    pub file: Option<PathBuf>,
    /// The environment.
    pub env: Vec<(String, String)>,
    /// Variables whose value is not valid text.
    pub garbled: Vec<(String, EncodingError)>,
    /// Settings by flag: path (`section.key`), value, and the flag's name.
    pub flags: Vec<(String, Raw, String)>,
}

/// A value with its origin, for `config show`.
#[derive(Clone, Debug)]
pub struct Effective {
    /// The raw value.
    pub raw: Raw,
    /// Where it came from.
    pub source: Source,
}

/// A configuration that was read without mistakes.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The settings.
    pub config: Config,
    /// Where each setting that is not at its default came from, by `section.key`.
    pub origins: BTreeMap<String, Effective>,
    /// Settings that may not do what was intended.
    pub warnings: Vec<Problem>,
    /// Whether there is a file with any text in it, if only a comment.
    pub file_has_text: bool,
}

/// Reads all layers and checks them.
///
/// # Errors
/// Every mistake found.
pub fn load(inputs: &Inputs) -> Result<Loaded, ConfigErrors> {
    let mut found = Diagnostics::default();
    let (values, file_has_text) = read_layers(inputs, &mut found);

    let mut reader = schema::Reader::new(&values, &mut found);
    let config = Config::read(&mut reader);
    let Diagnostics { mut problems, mut warnings } = found;
    if let Some(mut config) = config {
        remember_url_files(&mut config, &values);
        validate::validate(&config, &values, &mut problems, &mut warnings);
        if problems.is_empty() {
            return Ok(Loaded { config, origins: values, warnings, file_has_text });
        }
    }
    Err(ConfigErrors(problems))
}

/// The text of one setting, if it is set. It does not matter whether the others are valid, or their files
/// readable.
#[must_use]
pub fn unchecked_text(inputs: &Inputs, path: &str) -> Option<String> {
    let (values, _) = read_layers(inputs, &mut Diagnostics::default());
    Some(values.get(path)?.raw.text()).filter(|text| !text.is_empty())
}

/// Also returns whether the file has any text.
fn read_layers(inputs: &Inputs, found: &mut Diagnostics) -> (BTreeMap<String, Effective>, bool) {
    let mut values = BTreeMap::new();
    let home = inputs.env.iter().find(|(name, _)| name == "HOME").map(|(_, home)| home.as_str());
    let file_has_text = match &inputs.file {
        Some(path) => {
            let meant = path.to_str().and_then(|text| resolve(text, home).ok());
            let path = meant.map_or_else(|| path.clone(), |(path, _)| path.into());
            layers::read_file(&path, true, &mut values, &mut found.problems)
        }
        None => layers::read_file(Path::new(DEFAULT_FILE), false, &mut values, &mut found.problems),
    };
    layers::read_environment(inputs, &mut values, found);
    layers::read_flags(&inputs.flags, &mut values, &mut found.problems);
    layers::read_secret_files(home, &mut values, &mut found.problems);
    layers::resolve_paths(home, &mut values, found);

    (values, file_has_text)
}

/// A server that refuses a login makes the node read the file with its URL again.
fn remember_url_files(config: &mut Config, values: &BTreeMap<String, Effective>) {
    let urls = [
        ("postgres.url", &mut config.postgres.url),
        ("rabbitmq.url", &mut config.rabbitmq.url),
        ("redis.url", &mut config.redis.url),
    ];
    for (key, url) in urls {
        if let Some(url) = url
            && let Some(Effective { source: Source::SecretFile { path, .. }, .. }) = values.get(key)
        {
            url.file = Some(path.clone());
        }
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod variants_tests;
