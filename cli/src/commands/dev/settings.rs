//! The settings that `dev` and `bench` pass to their nodes: those of `--set`, and for `dev` those of its
//! environment.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use hub_core::parse;
use hub_node::config::KEYS;
use secrecy::SecretString;
use url::form_urlencoded::{byte_serialize, parse};

use crate::{Failure, arg_parsers, output};

/// Prefix of the variables that are named after a setting.
const PREFIX: &str = "MESSAGE_HUB_";

/// Settings that `dev` chooses itself: they differ from node to node, or its own tokens, demo and logs depend
/// on them.
const MANAGED_SETTINGS: [&str; 14] = [
    "node.data",
    "rest.listen",
    "rest.advertise",
    "raft.listen",
    "raft.advertise",
    "raft.join",
    "raft.expect",
    "raft.peers",
    "raft.two_nodes",
    "auth.enabled",
    "auth.secret_key",
    "auth.other_secret_key",
    "targets.allowed",
    "log.format",
];

/// Settings that `--set` cannot change: `dev` and `bench` give each node its own, and sign their tokens with
/// their own key. The rest of [`MANAGED_SETTINGS`] can be changed on purpose, but must not follow from
/// variables that were meant for other nodes.
const FIXED_SETTINGS: [&str; 6] =
    ["node.data", "rest.listen", "raft.listen", "auth.secret_key", "auth.secret_key_file", "log.format"];

/// The setting with the URL of a database, and the parameters of that URL that name files.
const DATABASE_SETTING: &str = "postgres.url";
const DATABASE_FILE_PARAMS: [&str; 7] =
    ["sslrootcert", "ssl-root-cert", "ssl-ca", "sslcert", "ssl-cert", "sslkey", "ssl-key"];

/// Settings that name a server. An application's environment often has their variables for its own use.
const SERVER_SETTINGS: [&str; 3] = [DATABASE_SETTING, "rabbitmq.url", "redis.url"];

/// The variables that hold settings.
#[derive(Debug, Default)]
pub(crate) struct Variables {
    /// Those for the nodes.
    pub(crate) passed: Vec<(String, SecretString)>,
    /// The names of those that have no effect.
    pub(crate) ignored: Vec<String>,
}

impl Variables {
    /// Finds the settings in an environment.
    pub(crate) fn read(all: impl Iterator<Item = (OsString, OsString)>) -> Result<Self, Failure> {
        let mut found = Self::default();
        for (name, value) in all {
            let Ok(name) = name.into_string() else { continue };
            let Some((setting, is_file)) = setting_of_variable(&name) else { continue };
            let text =
                parse::utf8(value.as_bytes()).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
            if parse::value(text).is_empty() {
                continue;
            }
            if MANAGED_SETTINGS.contains(&setting.as_str()) {
                found.ignored.push(name);
            } else {
                let text = match setting.as_str() {
                    _ if is_file => absolute(text)?,
                    DATABASE_SETTING => database_url(text)?,
                    _ => text.to_owned(),
                };
                found.passed.push((name, text.into()));
            }
        }
        found.ignored.sort();
        Ok(found)
    }

    /// The names of those that make the nodes use a server.
    pub(crate) fn servers(&self) -> Vec<&str> {
        let is_server = |name: &&str| {
            setting_of_variable(name).is_some_and(|(setting, _)| SERVER_SETTINGS.contains(&setting.as_str()))
        };
        self.passed.iter().map(|(name, _)| name.as_str()).filter(is_server).collect()
    }
}

/// The setting that a variable holds, and whether its value names a file. The setting is empty if it does not
/// exist: the nodes then refuse the variable, and suggest the right name.
fn setting_of_variable(name: &str) -> Option<(String, bool)> {
    // Nodes also accept single underscores, and the proxy variables in lower case.
    let mut flat = name.replace("__", "_");
    if matches!(name, "https_proxy" | "http_proxy" | "no_proxy") {
        flat.make_ascii_uppercase();
    }
    let matched = KEYS.iter().find_map(|key| {
        let long = format!("{PREFIX}{}", key.path().replace('.', "_").to_ascii_uppercase());
        let names = [Some(long.as_str()), key.env];
        let is_file = names.into_iter().flatten().find_map(|own| match flat.strip_prefix(own) {
            Some("") => Some(key.is_path),
            Some("_FILE") if key.secret => Some(true),
            _ => None,
        })?;
        Some((key.path(), is_file))
    });
    let looks_like_one = || name.strip_prefix(PREFIX).is_some_and(|rest| rest.contains("__"));
    matched.or_else(|| looks_like_one().then(|| (String::new(), false)))
}

/// The settings of `--set` for nodes in folders of their own: relative paths become absolute. Leaves out
/// those that have no effect.
pub(crate) fn for_nodes(set: &[String]) -> Result<Vec<String>, Failure> {
    set.iter().filter(|setting| !is_fixed(setting)).map(|setting| for_node(setting)).collect()
}

fn for_node(setting: &str) -> Result<String, Failure> {
    match setting.split_once('=') {
        Some((path, value)) if is_path_setting(path.trim()) && !parse::value(value).is_empty() => {
            Ok(format!("{path}={}", absolute(value.trim())?))
        }
        Some((path, url)) if path.trim() == DATABASE_SETTING => Ok(format!("{path}={}", database_url(url)?)),
        _ => Ok(setting.to_owned()),
    }
}

/// The settings of `--set` that have no effect.
pub(crate) fn ignored(set: &[String]) -> Vec<String> {
    let fixed = set.iter().filter(|setting| is_fixed(setting));
    fixed.map(|setting| format!("--set {}", path_of(setting))).collect()
}

/// Says which settings `command` does not take over.
pub(crate) fn warn_ignored(command: &str, settings: &[String]) {
    if !settings.is_empty() {
        output::note(&format!("ignored, since `{command}` sets these itself: {}", settings.join(", ")));
    }
}

fn is_fixed(setting: &str) -> bool {
    FIXED_SETTINGS.contains(&path_of(setting))
}

/// The part of `section.key=value` before the value.
fn path_of(setting: &str) -> &str {
    setting.split_once('=').map_or(setting, |(path, _)| path).trim()
}

/// Whether the value of the setting at this path names a file or a folder.
fn is_path_setting(path: &str) -> bool {
    KEYS.iter().any(|key| match path.strip_prefix(&key.path()) {
        Some("") => key.is_path,
        Some("_file") => key.secret,
        _ => false,
    })
}

/// The URL of a database for nodes in folders of their own: relative paths in its parameters become absolute.
pub(crate) fn database_url(text: &str) -> Result<String, Failure> {
    let Some((server, parameters)) = parse::value(text).split_once('?') else { return Ok(text.to_owned()) };
    let parameters = parameters.split('&').map(|parameter| {
        // A value can also be the certificate itself, or stand for the system's trust store.
        let is_relative =
            |value: &str| !matches!(value, "" | "system") && !value.trim().starts_with(['/', '-']);
        match parse(parameter.as_bytes()).next() {
            Some((name, value)) if DATABASE_FILE_PARAMS.contains(&&*name) && is_relative(&value) => {
                let path: String = byte_serialize(absolute(&value)?.as_bytes()).collect();
                Ok(format!("{name}={path}"))
            }
            _ => Ok(parameter.to_owned()),
        }
    });
    Ok(format!("{server}?{}", parameters.collect::<Result<Vec<_>, Failure>>()?.join("&")))
}

/// The path from the root: the nodes run in folders of their own.
fn absolute(text: &str) -> Result<String, Failure> {
    let path = std::path::absolute(arg_parsers::expand_path(Path::new(text))?).map_err(Failure::failed)?;
    Ok(path.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use secrecy::ExposeSecret as _;

    fn read(all: &[(&str, &str)]) -> Variables {
        Variables::read(all.iter().map(|(name, value)| (name.into(), value.into()))).unwrap()
    }

    #[test]
    fn the_nodes_get_every_setting_but_those_that_dev_chooses() {
        let passed = [
            ("MESSAGE_HUB_LIMITS__CALLER_PER_SECOND", "3"),
            ("MESSAGE_HUB_LIMITS_TARGET_PER_SECOND", "4"),
            ("MESSAGE_HUB_LIMITS__CALER_PER_SECOND", "5"),
            ("DATABASE_URL", "postgres://db"),
            ("MAX_RETRIES", "1"),
        ];
        let others =
            [("PATH", "/bin"), ("MESSAGE_HUB_TOKEN", "t"), ("MESSAGE_HUB_URL", "u"), ("REDIS_URL", "")];
        let own = [("MESSAGE_HUB_REST__LISTEN", "x"), ("SECRET_KEY_FILE", "k")];
        let found = read(&[&passed[..], &others, &own].concat());
        let given: Vec<_> =
            found.passed.iter().map(|(name, value)| (name.as_str(), value.expose_secret())).collect();
        assert_eq!(given, passed);
        assert_eq!(found.servers(), ["DATABASE_URL"]);
        assert_eq!(found.ignored, ["MESSAGE_HUB_REST__LISTEN", "SECRET_KEY_FILE"]);
    }

    #[test]
    fn a_file_that_was_typed_is_found_from_the_folder_of_a_node() {
        let here = std::env::current_dir().unwrap();
        let here = here.display();
        let cases = [
            ("rest.tls.cert_file=some/file", format!("rest.tls.cert_file={here}/some/file")),
            ("postgres.url_file = some/file", format!("postgres.url_file ={here}/some/file")),
            ("auth.jwks_file=/some/file", "auth.jwks_file=/some/file".to_owned()),
            ("rest.tls.cert_file=", "rest.tls.cert_file=".to_owned()),
            ("raft.profile=fast", "raft.profile=fast".to_owned()),
            ("raft.profile", "raft.profile".to_owned()),
        ];
        for (typed, passed) in cases {
            assert_eq!(for_nodes(&[typed.to_owned()]).unwrap(), [passed]);
        }
    }

    #[test]
    fn the_files_of_a_database_url_are_found_from_the_folder_of_a_node() {
        let here = std::env::current_dir().unwrap();
        let here: String = byte_serialize(here.to_string_lossy().as_bytes()).collect();
        let found = format!("postgres://hub:p%40s@db/hub?sslmode=require&sslrootcert={here}%2Fca.pem");
        let typed = "postgres://hub:p%40s@db/hub?sslmode=require&sslrootcert=ca.pem";
        assert_eq!(for_nodes(&[format!("postgres.url={typed}")]).unwrap(), [format!("postgres.url={found}")]);
        assert_eq!(read(&[("DATABASE_URL", typed)]).passed[0].1.expose_secret(), found);
        for whole in [
            "postgres://db",
            "postgres://db/hub?sslrootcert=/ca.pem&sslkey=",
            "postgres://db?sslcert=-----BEGIN",
            "postgres://db?sslrootcert=system",
        ] {
            assert_eq!(database_url(whole).unwrap(), whole);
        }
    }

    #[test]
    fn a_setting_without_effect_is_named() {
        let set = ["node.data = x", "raft.profile=fast", "log.format=json"].map(str::to_owned);
        assert_eq!(for_nodes(&set).unwrap(), ["raft.profile=fast"]);
        assert_eq!(ignored(&set), ["--set node.data", "--set log.format"]);
    }

    #[test]
    fn a_file_is_found_from_the_folder_of_a_node() {
        let here = std::env::current_dir().unwrap();
        let names = ["REDIS_URL_FILE", "JWKS_FILE", "MESSAGE_HUB_REST__TLS__CERT_FILE"];
        let found = read(&names.map(|name| (name, "some/file")));
        assert_eq!(found.passed.len(), names.len());
        for (name, value) in &found.passed {
            assert_eq!(Path::new(value.expose_secret()), here.join("some/file"), "{name}");
        }
    }
}
