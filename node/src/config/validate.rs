//! Checks of single settings, and of settings that depend on each other.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use hub_api::auth::KeySet;
use hub_core::error::{chain, code};
use hub_core::history::{DEFAULT_KEY_RETENTION, HistoryLimit};
use hub_core::parse::{self, MIN_KEY_BYTES};
use hub_core::registry::DeliverySettings;
use hub_outbound::Proxies;
use hub_storage::postgres::DatabaseUrl;
use hub_storage::redis::Endpoint;
use hub_tls::{Files, Mode, PortKind, Tls};

use super::error::{Problem, Source};
use super::layers::Values;
use super::sections::{Auth, Config, Limits, Proxy, RabbitMq, Redis, Tracing};
use super::value::{HostPort, Secret};

/// The largest content that still fits a log entry together with its metadata.
const MAX_CONTENT_BYTES: u64 = 3 << 20;
const MIB: u64 = 1 << 20;

const KEYS_DETAIL: &str =
    "must be an https URL (http only on loopback: anyone who can change the keys can impersonate any caller)";

/// Whether token keys may be fetched from this URL: nobody in between can replace them.
#[must_use]
pub fn is_safe_for_keys(url: &str) -> bool {
    url::Url::parse(url).is_ok_and(|url| match (url.scheme(), url.host()) {
        ("https", Some(_)) => true,
        ("http", Some(url::Host::Ipv4(ip))) => ip.is_loopback(),
        ("http", Some(url::Host::Ipv6(ip))) => ip.is_loopback(),
        ("http", Some(url::Host::Domain(name))) => name == "localhost",
        _ => false,
    })
}

/// Adds the keys in `JWKS_FILE` to `keys`. The node reads the file with this function, too.
///
/// # Errors
/// The content is not text, or holds no key that can be used.
pub fn with_key_file(keys: KeySet, content: &[u8]) -> Result<KeySet, Box<dyn Error + Send + Sync>> {
    let text = parse::text(content)?;
    if text.trim_start().starts_with("-----BEGIN ") {
        return Err("it is PEM, not a JSON Web Key Set (JWKS)".into());
    }
    Ok(keys.with_jwks(&text)?)
}

struct Validator<'a> {
    values: &'a Values,
    problems: &'a mut Vec<Problem>,
    /// What does not keep the node from running.
    warnings: &'a mut Vec<Problem>,
    /// The settings whose values could not be read. The configuration has their defaults, which say nothing
    /// about what was meant.
    unparsed: BTreeSet<String>,
}

impl Validator<'_> {
    fn source(&self, path: &str) -> Source {
        self.values.get(path).map_or(Source::Default, |found| found.source.clone())
    }

    fn all_parsed(&self, paths: &[&str]) -> bool {
        paths.iter().all(|path| !self.unparsed.contains(*path))
    }

    fn require(&mut self, holds: bool, path: &str, detail: &str) {
        self.require_with(&[], holds, path, detail);
    }

    /// As [`Self::require`], for a rule that depends on `others`, too: it can be checked only if those were
    /// read.
    fn require_with(&mut self, others: &[&str], holds: bool, path: &str, detail: &str) {
        if !holds && self.all_parsed(&[path]) && self.all_parsed(others) {
            self.problems.push(Problem::new(path, self.source(path), detail));
        }
    }

    fn warn(&mut self, path: &str, detail: String) {
        self.warnings.push(Problem::new(path, self.source(path), detail));
    }

    /// Checks that the file can be read, and that `fit` accepts its content.
    fn file(&mut self, setting: &str, path: Option<&Path>, fit: fn(&[u8]) -> Result<(), String>) {
        let Some(path) = path else { return };
        let detail = match std::fs::read(path) {
            Ok(bytes) => fit(&bytes).err().map(|error| format!("{} cannot be used: {error}", path.display())),
            Err(error) => Some(format!("{} cannot be read: {error}", path.display())),
        };
        self.require(detail.is_none(), setting, &detail.unwrap_or_default());
    }

    /// Checks that the host of a URL with a password is the intended one.
    fn host(&mut self, setting: &str, url: &Secret) {
        let read = parse::server_url(url.expose());
        self.require(read.is_ok(), setting, &read.err().unwrap_or_default());
    }

    fn duration(&mut self, path: &str, value: Duration, min: Duration, max: Duration) {
        let detail = format!(
            "must be between {} and {}",
            humantime::format_duration(min),
            humantime::format_duration(max)
        );
        self.require((min..=max).contains(&value), path, &detail);
    }

    fn count(&mut self, path: &str, value: u64, min: u64, max: u64) {
        let detail = format!("must be between {min} and {max}");
        self.require((min..=max).contains(&value), path, &detail);
    }
}

/// Adds a problem for every value that is out of range or conflicts with another, and a warning for those
/// that may fail later. `problems` already names the settings that could not be read.
pub(super) fn validate(
    config: &Config,
    values: &Values,
    problems: &mut Vec<Problem>,
    warnings: &mut Vec<Problem>,
) {
    let unparsed = problems.iter().flat_map(|problem| {
        let key = problem.key.as_str();
        // A secret may have been named by its file.
        [key, key.strip_suffix("_file").unwrap_or(key)].map(str::to_owned)
    });
    let unparsed = unparsed.collect();
    let mut validator = Validator { values, problems, warnings, unparsed };
    check_ranges(config, &mut validator);
    check_keys(config, &mut validator);
    check_provider(&config.auth, &mut validator);
    check_issuers(&config.auth, &mut validator);
    check_sso(config, &mut validator);
    check_client_certificate(config, &mut validator);
    check_database(config, &mut validator);
    check_proxy(&config.proxy, &mut validator);
    check_broker(config, &mut validator);
    check_bootstrap(config, &mut validator);
    check_tls(config, &mut validator);
    check_limits(&config.limits, &mut validator);
    check_redis(&config.redis, &mut validator);
    check_log(config, &mut validator);
    check_tracing(&config.tracing, &mut validator);
}

fn check_ranges(config: &Config, validator: &mut Validator<'_>) {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let second = Duration::from_secs(1);
    let wide = |n: usize| u64::try_from(n).unwrap_or(u64::MAX);
    validator.duration("node.drain_delay", config.node.drain_delay, Duration::ZERO, 60 * second);
    validator.duration("node.drain_limit", config.node.drain_limit, second, 3600 * second);
    validator.duration("rest.header_timeout", config.rest.header_timeout, second, 300 * second);
    validator.duration("rest.body_timeout", config.rest.body_timeout, second, 3600 * second);
    validator.duration("rest.request_timeout", config.rest.request_timeout, second, 300 * second);
    validator.duration("raft.join_timeout", config.raft.join_timeout, second / 10, DAY);
    validator.duration("raft.remove_dead_after", config.raft.remove_dead_after, Duration::ZERO, 365 * DAY);
    validator.count("rest.extra_port", config.rest.extra_port.into(), 0, 65_534);
    validator.count("raft.expect", config.raft.expect.into(), 0, 1_000);
    if let Some(count) = config.rest.max_connections {
        validator.count("rest.max_connections", wide(count), 1, 1_000_000);
    }
    validator.count("rest.max_in_flight", wide(config.rest.max_in_flight), 1, 1_000_000);
    validator.count("messages.max_content_bytes", config.messages.max_content_bytes.0, 1, MAX_CONTENT_BYTES);
    validator.duration("messages.max_age", config.messages.max_age, 60 * second, 365 * DAY);
    validator.duration("messages.retention", config.messages.retention, second, 3650 * DAY);
    let age =
        config.messages.dead_letter_age_limit().is_none_or(|age| (3600 * second..=3650 * DAY).contains(&age));
    validator.require(age, "messages.dead_letter_retention", "must be 0, or between 1h and 3650days");
    let bytes = config.messages.dead_letter_byte_limit().is_none_or(|bytes| bytes >= 16 << 20);
    validator.require(bytes, "messages.dead_letter_bytes", "must be 0, or at least 16MiB");
    validator.duration("messages.audit_retention", config.messages.audit_retention, DAY, 36_500 * DAY);
    validator.count("messages.backlog_limit", config.messages.backlog_limit, 1, 1 << 40);
    validator.count("messages.backlog_bytes", config.messages.backlog_bytes.0, 0, 1 << 50);
    validator.duration("messages.backlog_age", config.messages.backlog_age, Duration::ZERO, 365 * DAY);
    let reserve = !matches!(config.messages.min_free_disk.0, 1..MIB);
    validator.require(
        reserve,
        "messages.min_free_disk",
        "must be 0, or at least 1MiB: a bare number is in bytes",
    );
    validator.count("messages.min_free_percent", config.messages.min_free_percent.into(), 0, 99);
    validator.count("delivery.max_retries", config.delivery.max_retries.into(), 0, 100);
    if let Some(count) = config.delivery.slots {
        validator.count("delivery.slots", count.into(), 4, 100_000);
    }
    validator.count("delivery.max_bytes", config.delivery.max_bytes.0, 4 << 20, 1 << 40);
    if let Some(count) = config.delivery.default_max_concurrency {
        validator.count(
            "delivery.default_max_concurrency",
            count.into(),
            1,
            DeliverySettings::MAX_CONCURRENCY.into(),
        );
    }
    validator.count("delivery.health_checks", wide(config.delivery.health_checks), 1, 10_000);
    validator.duration("delivery.connect_timeout", config.delivery.connect_timeout, second / 10, 60 * second);
    validator.duration("breakers.timeout", config.breakers.timeout.0, second, 3600 * second);
    let whole = config.breakers.timeout.0.subsec_nanos() == 0;
    validator.require(whole, "breakers.timeout", "must be whole seconds");
    validator.count("breakers.threshold", config.breakers.threshold.into(), 1, 1_000);
    let timeout = config.transactions.timeout.0;
    validator.duration("transactions.timeout", timeout, second, 24 * 3600 * second);
    validator.require(timeout.subsec_nanos() == 0, "transactions.timeout", "must be whole seconds");
    validator.count("transactions.max_open", config.transactions.max_open, 1, 100_000);
    validator.count("sagas.max_open", wide(config.sagas.max_open), 1, 1_000_000);
    validator.count("sagas.max_open_bytes", config.sagas.max_open_bytes.0, 1 << 20, 1 << 30);
    validator.count("raft.max_waiting", config.raft.max_waiting.0, 8 << 20, 1 << 40);
    check_built_in_store(config, validator);
}

fn check_built_in_store(config: &Config, validator: &mut Validator<'_>) {
    const MIN_BYTES: u64 = 16 << 20;

    let limit = config.messages.retention_bytes;
    let keys = config.messages.key_retention;
    validator.require(
        !matches!(limit, Some(HistoryLimit::Bytes(..MIN_BYTES))),
        "messages.retention_bytes",
        "must be auto, 0, or at least 16MiB",
    );
    validator.duration("messages.key_retention", keys, Duration::from_secs(300), DEFAULT_KEY_RETENTION);
    validator.duration(
        "raft.log_age",
        config.raft.log_age,
        Duration::from_secs(10),
        Duration::from_secs(30 * 86_400),
    );
    validator.require(
        config.raft.log_bytes.is_none_or(|size| size.0 >= MIN_BYTES),
        "raft.log_bytes",
        "must be at least 16MiB",
    );

    // No refusal: the same file serves a node before and after `store copy`.
    for (path, is_set) in [
        ("messages.retention_bytes", limit.is_some()),
        ("messages.key_retention", keys != DEFAULT_KEY_RETENTION),
    ] {
        if is_set && config.postgres.url.is_some() {
            validator.warn(path, "has no effect with PostgreSQL".to_owned());
        }
    }
}

fn check_keys(config: &Config, validator: &mut Validator<'_>) {
    let short = format!("must have at least {MIN_KEY_BYTES} bytes; make one: openssl rand -base64 48");
    if let Some(key) = &config.auth.secret_key {
        let source = validator.source("auth.secret_key");
        if key.keys().is_empty() {
            let problem = Problem::new("auth.secret_key", source, format!("SECRET_KEY {short}"));
            validator.problems.push(problem.with_code(code::NO_KEY));
        }
    }
    let raft = &config.raft;
    let auth = &config.auth;
    let own = raft.cluster_key.is_some();
    let secret = auth.secret_key.is_some();
    for (path, name, key, has_first) in [
        ("raft.cluster_key", "CLUSTER_KEY", &raft.cluster_key, true),
        // Without a CLUSTER_KEY, the first key is derived from SECRET_KEY.
        ("raft.other_cluster_key", "OTHER_CLUSTER_KEY", &raft.other_cluster_key, own || secret),
        ("auth.other_secret_key", "OTHER_SECRET_KEY", &auth.other_secret_key, secret),
    ] {
        let Some(key) = key else { continue };
        validator.require(!key.keys().is_empty(), path, &format!("{name} {short}"));
        validator.require_with(
            &["raft.cluster_key", "auth.secret_key"],
            has_first,
            path,
            "is only needed while the first key is being changed, and there is no first key",
        );
    }
    check_files(config, validator);
    if let Some(url) = &config.rest.advertise {
        let fit = url::Url::parse(url).is_ok_and(|url| {
            matches!(url.scheme(), "http" | "https") && url.has_host() && url.query().is_none()
        });
        validator.require(fit, "rest.advertise", "must be a URL such as http://hub-1:8200");
    }
}

/// Checks where an identity provider's keys come from, and how its tokens are read.
fn check_provider(auth: &Auth, validator: &mut Validator<'_>) {
    if let Some(url) = &auth.jwks_url {
        validator.require(is_safe_for_keys(url), "auth.jwks_url", KEYS_DETAIL);
    }
    // RFC 7519, section 4.1.3.
    validator.require(
        !(auth.enabled && auth.has_provider()) || auth.audience.is_some(),
        "auth.audience",
        "is required with the keys of an identity provider, which also signs tokens for other applications: \
         set it to the `aud` of the tokens for this hub",
    );
    validator.require(!auth.service_claim.is_empty(), "auth.service_claim", "must name a claim, such as sub");
    if auth.discover {
        let issuer = auth.issuer.as_deref().unwrap_or_default();
        validator.require(
            auth.jwks_url.is_none(),
            "auth.discover",
            "is for a key set that JWKS_URL does not name",
        );
        validator.require(is_safe_for_keys(issuer), "auth.issuer", KEYS_DETAIL);
    }
}

fn check_issuers(auth: &Auth, validator: &mut Validator<'_>) {
    for (name, issuer) in &auth.issuers.0 {
        let is_provider = auth.has_provider()
            && auth.issuer.as_ref() == Some(&issuer.issuer)
            && auth.audience.as_ref() == Some(&issuer.audience);
        let detail = format!(
            "{name}.audience: must differ from auth.audience, or the tokens of auth.issuer would lose their scopes"
        );
        validator.require(!is_provider, "auth.issuers", &detail);

        validator.file(&format!("auth.issuers.{name}.jwks_file"), issuer.jwks_file.as_deref(), check_key_set);
        validator.file(&format!("auth.issuers.{name}.ca_file"), issuer.ca_file.as_deref(), check_ca_certs);
        validator.file(&format!("auth.issuers.{name}.token_file"), issuer.token_file.as_deref(), |_| Ok(()));
    }

    for (index, grant) in auth.grants.0.iter().enumerate() {
        let detail = format!("[{index}].issuer: {:?} is not the name of one of auth.issuers", grant.issuer);
        validator.require_with(
            &["auth.issuers"],
            auth.issuers.0.contains_key(&grant.issuer),
            "auth.grants",
            &detail,
        );
    }
}

fn check_sso(config: &Config, validator: &mut Validator<'_>) {
    let sso = &config.ui_sso;
    validator.duration(
        "ui.sso.session_ttl",
        sso.session_ttl,
        Duration::from_secs(1),
        Duration::from_secs(24 * 3600),
    );
    if sso.issuer.is_none() && sso.url.is_none() {
        return;
    }

    let issuer = sso.issuer.as_ref().and_then(|name| config.auth.issuers.0.get(name));
    let is_provider = issuer.is_some_and(|issuer| is_safe_for_keys(&issuer.issuer));
    let detail = "must be the name of one of auth.issuers, whose `issuer` is an https URL";
    validator.require_with(&["auth.issuers"], is_provider, "ui.sso.issuer", detail);

    let url = sso.url.as_deref().and_then(|url| url::Url::parse(url).ok());
    let is_origin = url.is_some_and(|url| url.as_str() == format!("{}/", url.origin().ascii_serialization()));
    validator.require(
        is_origin,
        "ui.sso.url",
        "must be the hub's address without a path, such as https://hub.example.com",
    );
}

fn check_client_certificate(config: &Config, validator: &mut Validator<'_>) {
    let delivery = &config.delivery;
    let is_paired = delivery.cert_file.is_some() == delivery.key_file.is_some();
    validator.require(is_paired, "delivery.key_file", "must be set together with delivery.cert_file");

    if let Some(Err(error)) = delivery.client_certificate().map(hub_tls::ClientCertificate::load) {
        validator.require(false, "delivery.cert_file", &hub_core::error::chain(&error));
    }
}

/// Checks the files that are read at the start.
fn check_files(config: &Config, validator: &mut Validator<'_>) {
    let delivery = &config.delivery;
    let rabbitmq = &config.rabbitmq;
    let redis = &config.redis;
    // A node that needs no tokens does not read the keys for them.
    validator.file(
        "auth.jwks_file",
        config.auth.jwks_file.as_deref().filter(|_| config.auth.enabled),
        check_key_set,
    );
    validator.file("delivery.ca_file", delivery.ca_file.as_deref(), check_ca_certs);
    validator.file("rabbitmq.ca_file", rabbitmq.ca_file.as_deref(), check_ca_certs);
    validator.file("redis.ca_file", redis.ca_file.as_deref(), check_ca_certs);
}

fn check_key_set(bytes: &[u8]) -> Result<(), String> {
    with_key_file(KeySet::default(), bytes).map(|_| ()).map_err(|error| chain(&*error))
}

fn check_ca_certs(bytes: &[u8]) -> Result<(), String> {
    hub_tls::trust(Some(bytes)).map(|_| ()).map_err(|error| error.to_string())
}

fn check_database(config: &Config, validator: &mut Validator<'_>) {
    validator.count("postgres.connections", config.postgres.connections.into(), 4, 1_000);
    let Some(url) = &config.postgres.url else { return };
    match DatabaseUrl::parse(url.expose()) {
        Ok(url) => {
            for name in url.ignored_parameters() {
                validator.warn(
                    "postgres.url",
                    format!("the parameter {name} is not supported, and has no effect"),
                );
            }
        }
        Err(detail) => validator.require(false, "postgres.url", &detail),
    }
}

/// Unless the proxy is enabled, its variables are meant for other programs.
fn check_proxy(proxy: &Proxy, validator: &mut Validator<'_>) {
    if !proxy.enabled {
        for path in ["proxy.https", "proxy.http"] {
            let is_for_hub = match validator.source(path) {
                Source::Default => false,
                Source::Env(name) => !name.ends_with("_PROXY"),
                _ => validator.values.get(path).is_some_and(|value| !value.raw.text().is_empty()),
            };
            if is_for_hub {
                validator.warn(path, "has no effect without proxy.enabled".to_owned());
            }
        }
        return;
    }
    let has_url = proxy.https.is_some() || proxy.http.is_some();
    validator.require_with(
        &["proxy.https", "proxy.http"],
        has_url,
        "proxy.enabled",
        "needs HTTPS_PROXY or HTTP_PROXY",
    );
    for (path, url) in [("proxy.https", &proxy.https), ("proxy.http", &proxy.http)] {
        let Some(url) = url else { continue };
        match Proxies::check_url(url.expose()) {
            Ok(()) => validator.host(path, url),
            Err(detail) => validator.require(false, path, detail),
        }
    }
    for entry in proxy.no_proxy.iter().filter(|entry| entry.matches(':').count() == 1) {
        validator.warn("proxy.no_proxy", format!("{entry} matches nothing: leave out its scheme or port"));
    }
}

fn check_broker(config: &Config, validator: &mut Validator<'_>) {
    let RabbitMq { url, ca_file, .. } = &config.rabbitmq;
    let is_tls = url.as_ref().is_some_and(|url| url.expose().starts_with("amqps://"));
    validator.require_with(
        &["rabbitmq.url"],
        ca_file.is_none() || is_tls,
        "rabbitmq.ca_file",
        "needs a rabbitmq.url of amqps://",
    );
    let Some(url) = url else { return };
    let fit = ["amqp://", "amqps://"].iter().any(|scheme| url.expose().starts_with(scheme));
    validator.require(fit, "rabbitmq.url", "must be a URL such as amqp://user:password@host:5672/vhost");
    validator.host("rabbitmq.url", url);
    validator.require_with(
        &["postgres.url"],
        config.postgres.url.is_some(),
        "rabbitmq.url",
        "needs postgres.url (DATABASE_URL): the messages stay in the database",
    );
}

fn check_bootstrap(config: &Config, validator: &mut Validator<'_>) {
    let raft = &config.raft;
    let expect = usize::from(raft.expect);
    let bootstraps = expect > 0;
    let named = !raft.peers.is_empty();
    validator.require_with(&["raft.peers"], !bootstraps || named, "raft.expect", "needs raft.peers");
    validator.require_with(&["raft.expect"], !named || bootstraps, "raft.peers", "needs raft.expect");
    validator.require(
        raft.peers.len() <= 1 || expect == 0 || raft.peers.len() == expect,
        "raft.peers",
        "must name as many nodes as raft.expect says, or be one name that resolves to all",
    );
    let rest = config.rest.listen;
    let own = raft.listen;
    let is_shared = rest.ip() == own.ip() || rest.ip().is_unspecified() || own.ip().is_unspecified();
    validator.require_with(
        &["rest.listen"],
        own.port() == 0 || rest.port() != own.port() || !is_shared,
        "raft.listen",
        "must have another port than rest.listen",
    );
    let is_plain = !raft.plain_peers && config.raft_tls.mode != Mode::Require;
    if is_plain && validator.all_parsed(&["raft.plain_peers", "raft.tls.mode"]) {
        let exposed = "is not a loopback address, and traffic between nodes is not encrypted: set raft.tls.mode = \
                       require, or use a private network and confirm it with --plain-peers";
        if !raft.listen.ip().is_loopback() {
            let problem = Problem::new("raft.listen", validator.source("raft.listen"), exposed);
            validator.problems.push(problem.with_code(code::PLAIN_PEERS));
        }
        let foreign = |peers: &[HostPort]| peers.iter().any(|peer| !is_loopback(peer));
        for (path, peers) in [("raft.join", &raft.join), ("raft.peers", &raft.peers)] {
            if foreign(peers) {
                let problem =
                    Problem::new(path, validator.source(path), format!("names a peer that {exposed}"));
                validator.problems.push(problem.with_code(code::PLAIN_PEERS));
            }
        }
    }
}

/// Checks that each port has the files that its mode needs, and that they can be used.
fn check_tls(config: &Config, validator: &mut Validator<'_>) {
    let raft = &config.raft_tls;
    let rest = &config.rest_tls;
    for (section, mode, name, file) in [
        ("raft.tls", raft.mode, "cert_file", &raft.cert_file),
        ("raft.tls", raft.mode, "key_file", &raft.key_file),
        ("raft.tls", raft.mode, "ca_file", &raft.ca_file),
        ("rest.tls", rest.mode, "cert_file", &rest.cert_file),
        ("rest.tls", rest.mode, "key_file", &rest.key_file),
    ] {
        let detail = format!("is needed with {section}.mode = {}", mode.into_str());
        validator.require(mode == Mode::Off || file.is_some(), &format!("{section}.{name}"), &detail);
    }
    check_tls_files("raft.tls", raft.mode, PortKind::Peers, raft.files(), validator);
    check_tls_files("rest.tls", rest.mode, PortKind::Clients, rest.files(), validator);
    let plain = config.rest.advertise.as_ref().is_some_and(|url| url.starts_with("http://"));
    validator.require(
        !plain || rest.mode != Mode::Require,
        "rest.advertise",
        "must begin with https:// where rest.tls.mode is require",
    );
}

fn check_tls_files(
    section: &str,
    mode: Mode,
    purpose: PortKind,
    files: Option<Files>,
    validator: &mut Validator<'_>,
) {
    let Some(files) = files.filter(|_| mode != Mode::Off) else { return };
    match Tls::open(mode, purpose, files) {
        Ok(port) => {
            if let Some(error) = port.certificate_error() {
                let detail = format!("others refuse {}: {}", error.path.display(), error.cause);
                validator.warn(&format!("{section}.{}", error.setting), detail);
            }
        }
        Err(error) => validator.require(false, &format!("{section}.{}", error.setting), &error.to_string()),
    }
}

/// Whether the peer is certainly this machine: a loopback address, or `localhost`.
fn is_loopback(peer: &HostPort) -> bool {
    peer.host == "localhost" || peer.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn check_limits(limits: &Limits, validator: &mut Validator<'_>) {
    const MAX: u64 = 1_000_000;
    for (whose, per_second, burst) in [
        ("caller", limits.caller_per_second, limits.caller_burst),
        ("target", limits.target_per_second, limits.target_burst),
    ] {
        let path = |what: &str| format!("limits.{whose}_{what}");
        validator.count(&path("per_second"), per_second.into(), 0, MAX);
        validator.count(&path("burst"), burst.into(), 0, MAX);
        let rate = path("per_second");
        let fits = burst == 0 || per_second > 0;
        validator.require_with(&[&rate], fits, &path("burst"), &format!("needs {rate}"));
    }
}

fn check_redis(redis: &Redis, validator: &mut Validator<'_>) {
    let milli = Duration::from_millis(1);
    validator.duration("redis.timeout", redis.timeout, milli, 5_000 * milli);
    let fit = (1..=100).contains(&redis.prefix.len())
        && redis.prefix.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'{' | b'}'));
    validator.require(fit, "redis.prefix", "must be 1 to 100 visible ASCII characters other than { and }");
    let endpoint = redis.url.as_ref().map(|url| Endpoint::parse(url.expose()));
    if let Some(url) = &redis.url {
        validator.host("redis.url", url);
    }
    if let Some(Err(error)) = &endpoint {
        validator.require(false, "redis.url", &error.to_string());
    }
    let is_tls = endpoint.is_some_and(|endpoint| endpoint.is_ok_and(|endpoint| endpoint.is_tls()));
    let fits = redis.ca_file.is_none() || is_tls;
    validator.require_with(&["redis.url"], fits, "redis.ca_file", "needs a redis.url of rediss://");
}

/// Checks the tracing settings. Without a collector, they may be meant for other programs.
fn check_tracing(tracing: &Tracing, validator: &mut Validator<'_>) {
    let read = tracing.settings().validate();
    if let Ok(Some(options)) = &read {
        let (setting, file) = tracing.authorities();
        validator.file(setting, file, check_ca_certs);
        for warning in options.warnings() {
            validator.warn(&format!("tracing.{}", warning.setting), warning.detail.clone());
        }
    }
    for mistake in read.err().unwrap_or_default() {
        validator.require(false, &format!("tracing.{}", mistake.setting), &mistake.detail);
    }
}

fn check_log(config: &Config, validator: &mut Validator<'_>) {
    let parsed = crate::config::filter(&config.log.level);
    let detail = parsed.as_ref().err().map(ToString::to_string).unwrap_or_default();
    validator.require(
        parsed.is_ok(),
        "log.level",
        &format!("must be error, warn, info, debug or trace: {detail}"),
    );
}
