//! The layers: file, environment, flags, and files that hold one secret.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use hub_core::parse;
use toml::de::{DeTable, DeValue};

use super::error::{Diagnostics, Problem, Source};
use super::paths::resolve;
use super::schema::SettingSpec;
use super::sections::{KEYS, SECTIONS};
use super::value::Raw;
use super::{Effective, Inputs};

/// Settings by `section.key`; a later layer overrides an earlier one.
pub(super) type Values = BTreeMap<String, Effective>;

/// Prefix of environment variables that hold settings: `MESSAGE_HUB_SECTION__KEY`, or `…_SECTION__PART__KEY`.
const ENV_PREFIX: &str = "MESSAGE_HUB_";

/// Suffix of a setting that names a file with the secret.
const FILE_SUFFIX: &str = "_file";

/// The setting at this path; a secret is also found by `section.key_file`.
fn find_key(path: &str) -> Option<&'static SettingSpec> {
    KEYS.iter().find(|key| {
        let own = key.path();
        path == own || (key.secret && path.strip_suffix(FILE_SUFFIX) == Some(own.as_str()))
    })
}

fn unknown_key(path: &str, source: Source) -> Problem {
    let (section, name) = path.rsplit_once('.').unwrap_or((path, ""));
    let near = KEYS
        .iter()
        .map(SettingSpec::path)
        .filter(|candidate| strsim::levenshtein(candidate, path) <= 3)
        .min_by_key(|candidate| strsim::levenshtein(candidate, path));
    let detail = match near {
        Some(near) => format!("is not a setting; did you mean {near}?"),
        None if SECTIONS.iter().any(|(candidate, _)| *candidate == section) && !name.is_empty() => {
            let names: Vec<_> =
                KEYS.iter().filter(|key| key.section == section).map(|key| key.name).collect();
            format!("is not a setting; [{section}] has {}", names.join(", "))
        }
        None => "is not a setting; `message-hub config default` shows all".to_owned(),
    };
    Problem::new(path, source, detail)
}

fn put(values: &mut Values, problems: &mut Vec<Problem>, path: String, raw: Raw, source: Source) {
    let Some(key) = find_key(&path) else {
        problems.push(unknown_key(&path, source));
        return;
    };
    // The raw text is also valid as a key or as the name of an existing folder, so keep it.
    let raw = if key.secret || key.is_path { raw } else { raw.clean() };
    // A secret given by value in a later layer replaces one given by file in an earlier layer, and vice
    // versa.
    if let Some(by_value) = path.strip_suffix(FILE_SUFFIX) {
        values.remove(by_value);
    }
    values.remove(&format!("{path}{FILE_SUFFIX}"));
    values.insert(path, Effective { raw, source });
}

/// Reads the configuration file. It may be missing unless it was named explicitly. Returns whether it has any
/// text.
pub(super) fn read_file(path: &Path, named: bool, values: &mut Values, problems: &mut Vec<Problem>) -> bool {
    let mut refuse = |detail| {
        problems.push(Problem::new(path.display().to_string(), Source::Default, detail));
        false
    };
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !named => return false,
        Err(error) => return refuse(format!("cannot be read: {error}")),
    };
    let text = match parse::text(&bytes) {
        Ok(text) => text,
        Err(error) => return refuse(error.to_string()),
    };
    let lines_before = |offset: usize| text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let at = |offset: usize| Source::File { path: path.to_owned(), line: lines_before(offset) + 1 };
    let (table, errors) = DeTable::parse_recoverable(&text);
    let mut bare = Vec::new();
    for error in errors {
        let offset = error.span().map_or(0, |span| span.start);
        let detail = match text.lines().nth(lines_before(offset)).and_then(unquoted) {
            Some(key) => {
                bare.push(at(offset));
                format!("the value of {key} must be in quotes")
            }
            None => error.message().to_owned(),
        };
        let problem = Problem::new("syntax", at(offset), detail);
        if !problems.contains(&problem) {
            problems.push(problem);
        }
    }
    for (section, content) in table.get_ref() {
        let name = section.get_ref();
        match content.get_ref() {
            DeValue::Table(keys) if is_section(name) => read_section(name, keys, &at, values, problems),
            _ => problems.push(unknown_key(name, at(section.span().start))),
        }
    }
    // The parser takes a value without quotes for a number or a date, which would be one more problem.
    values.retain(|_, found| !bare.contains(&found.source));
    !text.trim().is_empty()
}

/// The key of a line that is wrong only because its value has no quotes.
fn unquoted(line: &str) -> Option<&str> {
    let (key, value) = line.split_once('=')?;
    let key = key.trim();
    let value = value.trim();
    let in_brackets = value.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let is_address = in_brackets.is_some_and(|(address, _)| address.parse::<Ipv6Addr>().is_ok());
    // Lists and tables may continue on the next line.
    let is_bare = is_address || (!value.is_empty() && !value.starts_with(['"', '\'', '[', '{', '#']));
    let quoted = format!("{key} = {}", toml::Value::String(value.to_owned()));
    (is_bare && DeTable::parse(line).is_err() && DeTable::parse(&quoted).is_ok()).then_some(key)
}

fn is_section(name: &str) -> bool {
    SECTIONS.iter().any(|(candidate, _)| *candidate == name)
}

/// Reads the settings of a section, and of the sections within it.
fn read_section(
    section: &str,
    keys: &DeTable<'_>,
    at: &impl Fn(usize) -> Source,
    values: &mut Values,
    problems: &mut Vec<Problem>,
) {
    for (key, value) in keys {
        let path = format!("{section}.{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) if is_section(&path) => read_section(&path, inner, at, values, problems),
            value => put(values, problems, path, raw(value), at(key.span().start)),
        }
    }
}

fn raw(value: &DeValue<'_>) -> Raw {
    match value {
        DeValue::String(text) => Raw::Text(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or(Raw::Unsupported("number that large"), Raw::Integer),
        DeValue::Boolean(value) => Raw::Bool(*value),
        DeValue::Array(items) if items.iter().any(|item| item.get_ref().is_table()) => {
            Raw::Tables(to_json(value))
        }
        DeValue::Array(items) => Raw::List(items.iter().map(|item| raw(item.get_ref())).collect()),
        DeValue::Float(_) => Raw::Unsupported("number with a fraction"),
        DeValue::Datetime(_) => Raw::Unsupported("date"),
        DeValue::Table(_) => Raw::Tables(to_json(value)),
    }
}

/// No table of the settings has a fraction or a date, so these become a number, which their field refuses.
fn to_json(value: &DeValue<'_>) -> serde_json::Value {
    match value {
        DeValue::Table(table) => {
            table.iter().map(|(key, value)| (key.get_ref().to_string(), to_json(value.get_ref()))).collect()
        }
        DeValue::Array(items) => items.iter().map(|item| to_json(item.get_ref())).collect(),
        DeValue::String(text) => text.as_ref().into(),
        DeValue::Boolean(value) => (*value).into(),
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Datetime(_) => {
            raw(value).text().parse::<i64>().unwrap_or_default().into()
        }
    }
}

/// Whether a variable is set. An empty one counts as not set.
fn is_set(text: &str) -> bool {
    !parse::value(text).is_empty()
}

/// Reads the environment: `MESSAGE_HUB_SECTION__KEY`, the same with single underscores, and the short names.
pub(super) fn read_environment(inputs: &Inputs, values: &mut Values, found: &mut Diagnostics) {
    let env = &with_uppercase_proxies(&inputs.env);
    for (name, text) in env.iter().filter(|(_, text)| is_set(text)) {
        let source = Source::Env(name.clone());
        let exact = exact_name(name);
        let Some(path) = exact.clone().or_else(|| flat_name(name)) else {
            if let Some(meant) = suggest_name(name) {
                let detail = format!("no setting is called so; did you mean {meant}?");
                found.warnings.push(Problem::new(name.clone(), Source::Default, detail));
            }
            continue;
        };
        if name.starts_with(ENV_PREFIX) && exact.is_some() && is_short_name_set(env, &path) {
            let detail = "is set by its short name too; unset one of the two";
            found.problems.push(Problem::new(path, source, detail));
            continue;
        }
        let other =
            env.iter().find(|(other, text)| is_set(text) && exact_name(other).as_ref() == Some(&path));
        if let (None, Some((other, _))) = (exact, other) {
            let detail = format!("is not used, since {other} is set, too: unset one of the two");
            found.warnings.push(Problem::new(path, source, detail));
            continue;
        }
        put(values, &mut found.problems, path, Raw::Text(text.clone()), source);
    }
    for (name, error) in &inputs.garbled {
        if let Some(path) = exact_name(name).or_else(|| flat_name(name)) {
            found.problems.push(Problem::new(path, Source::Env(name.clone()), error.to_string()));
        }
    }
    check_secret_conflicts(env, &mut found.problems);
}

/// Other programs read `https_proxy` and its siblings in either case. If both are set, the upper case counts.
fn with_uppercase_proxies(env: &[(String, String)]) -> Vec<(String, String)> {
    let mut env = env.to_vec();
    for upper in KEYS.iter().filter(|key| key.section == "proxy").filter_map(|key| key.env) {
        if !env.iter().any(|(name, text)| name == upper && is_set(text))
            && let Some((name, _)) = env.iter_mut().find(|(name, _)| *name == upper.to_ascii_lowercase())
        {
            name.make_ascii_uppercase();
        }
    }
    env
}

/// The setting with this documented name.
fn exact_name(name: &str) -> Option<String> {
    match name.strip_prefix(ENV_PREFIX).and_then(|rest| rest.split_once("__")) {
        Some((section, key)) => Some(format!("{section}.{}", key.replace("__", ".")).to_ascii_lowercase()),
        None => short_name(name),
    }
}

/// The setting with this name written with single underscores, if there is one.
fn flat_name(name: &str) -> Option<String> {
    let flat = name.strip_prefix(ENV_PREFIX)?.to_ascii_lowercase();
    let paths = KEYS.iter().flat_map(|key| [Some(key.path()), key.secret.then(|| key.path() + FILE_SUFFIX)]);
    paths.flatten().find(|path| path.replace('.', "_") == flat)
}

/// The setting that was probably meant by an unknown name that begins like a setting's: a short name with the
/// prefix, or a typing error.
fn suggest_name(name: &str) -> Option<String> {
    let rest = name.strip_prefix(ENV_PREFIX)?;
    if short_name(rest).is_some() {
        return Some(rest.to_owned());
    }
    let all = KEYS.iter().map(|key| key.path().replace('.', "_").to_ascii_uppercase());
    let near = all
        .filter(|candidate| strsim::levenshtein(candidate, rest) <= 2)
        .min_by_key(|candidate| strsim::levenshtein(candidate, rest))?;
    Some(format!("{ENV_PREFIX}{near}"))
}

/// The setting with this short name; `NAME_FILE` for secrets.
fn short_name(name: &str) -> Option<String> {
    KEYS.iter().find_map(|key| {
        let short = key.env?;
        if name == short {
            return Some(key.path());
        }
        (key.secret && name.strip_suffix("_FILE") == Some(short)).then(|| key.path() + FILE_SUFFIX)
    })
}

fn is_short_name_set(env: &[(String, String)], path: &str) -> bool {
    env.iter().any(|(name, text)| is_set(text) && short_name(name).as_deref() == Some(path))
}

/// Reports secrets given both by value and by file in the same layer: it is unclear which one is intended.
fn check_secret_conflicts(env: &[(String, String)], problems: &mut Vec<Problem>) {
    for short in KEYS.iter().filter(|key| key.secret).filter_map(|key| key.env) {
        let set = |wanted: &str| env.iter().any(|(name, text)| name == wanted && is_set(text));
        let by_file = format!("{short}_FILE");
        if set(short) && set(&by_file) {
            let detail = format!("is set as {by_file} too; unset one of the two");
            problems.push(Problem::new(short, Source::Env(short.to_owned()), detail));
        }
    }
}

/// Reads the flags of the command line.
pub(super) fn read_flags(flags: &[(String, Raw, String)], values: &mut Values, problems: &mut Vec<Problem>) {
    for (path, raw, flag) in flags {
        put(values, problems, path.clone(), raw.clone(), Source::Flag(flag.clone()));
    }
}

/// Replaces every `…_file` by the content of the file, without the line end.
pub(super) fn read_secret_files(home: Option<&str>, values: &mut Values, problems: &mut Vec<Problem>) {
    for key in KEYS.iter().filter(|key| key.secret) {
        let Some(found) = values.remove(&(key.path() + FILE_SUFFIX)) else { continue };
        match read_secret_file(key, &found.raw.text(), home) {
            Ok((path, text)) => {
                let source = Source::SecretFile { path, by: Box::new(found.source) };
                values.insert(key.path(), Effective { raw: Raw::Text(text), source });
            }
            Err(detail) => problems.push(Problem::new(key.path() + FILE_SUFFIX, found.source, detail)),
        }
    }
}

fn read_secret_file(key: &SettingSpec, name: &str, home: Option<&str>) -> Result<(PathBuf, String), String> {
    let (path, _) = resolve(name, home)?;
    let bytes = std::fs::read(&path).map_err(|error| format!("{path} cannot be read: {error}"))?;
    let text = parse::secret(&bytes).map_err(|error| format!("{path} cannot be read: {error}"))?;
    // A second key exists only while the first one is being changed; its file may remain, empty.
    let may_be_empty = key.name.starts_with("other_") || key.section == "tracing";
    if is_set(&text) || may_be_empty {
        Ok((path.into(), text))
    } else {
        Err(format!("{path} is empty: write the value into it, or remove the setting that names it"))
    }
}

/// Replaces every path by the intended one.
pub(super) fn resolve_paths(home: Option<&str>, values: &mut Values, found: &mut Diagnostics) {
    for key in KEYS.iter().filter(|key| key.is_path).map(SettingSpec::path) {
        let Some(Effective { raw, source }) = values.get_mut(&key) else { continue };
        let Raw::Text(text) = &*raw else { continue };
        match resolve(text, home) {
            Ok((path, warning)) => {
                found.warnings.extend(warning.map(|warning| Problem::new(&key, source.clone(), warning)));
                *raw = Raw::Text(path);
            }
            Err(detail) => found.problems.push(Problem::new(&key, source.clone(), detail)),
        }
    }
}
