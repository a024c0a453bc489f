//! Parses a connection URL as libpq and SQLAlchemy write it. No error repeats the URL, which may hold a
//! password.

use std::net::Ipv6Addr;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use sqlx::ConnectOptions as _;
use sqlx::postgres::PgConnectOptions;
use url::{Url, form_urlencoded};

use super::certificates::TlsOptions;

/// Half of what the pool allows for a login, so that a silent host leaves time to use another.
const MAX_HOST_TIMEOUT: Duration = Duration::from_secs(4);

/// Which server is acceptable: `target_session_attrs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionTarget {
    Any,
    Primary,
    ReadWrite,
}

/// A parsed connection URL.
pub struct DatabaseUrl {
    /// One for each host, in the order of the URL. Never empty.
    pub(super) servers: Vec<PgConnectOptions>,
    pub(super) tls: TlsOptions,
    pub(super) target: SessionTarget,
    /// Time limit for a login at one host, besides the caller's deadline.
    pub(super) host_timeout: Option<Duration>,
    ignored: Vec<String>,
}

impl DatabaseUrl {
    /// Parses `text`. The variables of libpq, such as `PGSSLMODE`, give the defaults.
    ///
    /// # Errors
    /// Says what is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with_env(text, |name| std::env::var(name).ok())
    }

    /// The names of the parameters that have no effect.
    #[must_use]
    pub fn ignored_parameters(&self) -> &[String] {
        &self.ignored
    }

    fn parse_with_env(text: &str, env: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let mut parameters = Parameters::parse(text)?;
        let mut take = |name: &str, variable: &str| {
            parameters.take(name).or_else(|| env(variable)).filter(|value| !value.is_empty())
        };
        let hosts = hosts(take("host", "PGHOST"), take("hostaddr", "PGHOSTADDR"), take("port", "PGPORT"))?;
        let tls = TlsOptions::new(
            take("sslmode", "PGSSLMODE").as_deref(),
            take("sslrootcert", "PGSSLROOTCERT"),
            take("sslcert", "PGSSLCERT"),
            take("sslkey", "PGSSLKEY"),
        )?;
        let target = match take("target_session_attrs", "PGTARGETSESSIONATTRS").as_deref() {
            None | Some("any" | "prefer-standby") if hosts.len() == 1 => SessionTarget::Any,
            // The hub has no use for the first server that answers, if that is a standby.
            None | Some("any" | "primary") => SessionTarget::Primary,
            Some("read-write") => SessionTarget::ReadWrite,
            Some(_) => {
                return Err(
                    "target_session_attrs must be any, primary or read-write: the hub needs the primary"
                        .to_owned(),
                );
            }
        };
        let seconds = take("connect_timeout", "PGCONNECT_TIMEOUT").map_or(Ok(0), |text| text.parse::<i32>());
        let seconds = seconds.map_err(|_| "connect_timeout must be a number of seconds")?;
        let wanted = (seconds > 0).then(|| Duration::from_secs(seconds.unsigned_abs().into()));
        let host_timeout = wanted.into_iter().chain((hosts.len() > 1).then_some(MAX_HOST_TIMEOUT)).min();
        let (common, ignored): (Vec<_>, Vec<_>) =
            parameters.0.into_iter().partition(|(name, _)| is_for_sqlx(name));
        let servers = hosts.iter().map(|host| connect_options(host, &common)).collect::<Result<_, _>>()?;
        let ignored = ignored.into_iter().map(|(name, _)| name).collect();
        Ok(Self { servers, tls, target, host_timeout, ignored })
    }
}

/// All parts of a URL under libpq's keywords. A later one overrides an earlier one.
#[derive(Default)]
struct Parameters(Vec<(String, String)>);

impl Parameters {
    fn parse(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        // SQLAlchemy adds its driver: `postgresql+asyncpg`.
        let (dialect, driver) = scheme.split_once('+').unwrap_or((scheme, ""));
        if !matches!(dialect, "postgres" | "postgresql") {
            return Err("must be a URL such as postgres://user:password@host:5432/database".to_owned());
        }
        hub_core::parse::server_url(text)?;
        let (rest, _fragment) = rest.split_once('#').unwrap_or((rest, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, addresses) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));

        let mut parameters = Self::default();
        for (name, value) in
            [("user", user), ("password", password), ("dbname", database.trim_start_matches('/'))]
        {
            parameters.push(name, &decode(name, value)?);
        }
        parameters.push_addresses(&decode("host", addresses)?);
        let mut repeated_hosts = Vec::new();
        let query = if driver.is_empty() { keep_plus_signs(query) } else { query.to_owned() };
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                // SQLAlchemy writes `host=one:5432&host=two:5432`.
                "host" if !driver.is_empty() => repeated_hosts.push(value),
                // The names of sqlx.
                "ssl-mode" => parameters.push("sslmode", &value),
                "ssl-root-cert" | "ssl-ca" => parameters.push("sslrootcert", &value),
                "ssl-cert" => parameters.push("sslcert", &value),
                "ssl-key" => parameters.push("sslkey", &value),
                _ => parameters.push(&name, &value),
            }
        }
        parameters.push_addresses(&repeated_hosts.join(","));
        // The name of asyncpg and JDBC. It must not weaken an `sslmode`.
        let ssl = parameters.take("ssl").unwrap_or_default();
        let mode = parameters.take("sslmode").unwrap_or_else(|| match &*ssl.to_ascii_lowercase() {
            "true" | "1" => "require".to_owned(),
            "false" | "0" => String::new(),
            _ => ssl,
        });
        parameters.push("sslmode", &mode);
        Ok(parameters)
    }

    fn push(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.0.push((name.to_owned(), value.to_owned()));
        }
    }

    /// Adds `one:5432,[::1]` as a list of hosts and a list of ports.
    fn push_addresses(&mut self, addresses: &str) {
        let (hosts, ports): (Vec<_>, Vec<_>) = addresses.split(',').map(split_address).unzip();
        self.push("host", &hosts.join(","));
        if ports.iter().any(|port| !port.is_empty()) {
            self.push("port", &ports.join(","));
        }
    }

    fn take(&mut self, name: &str) -> Option<String> {
        self.0.extract_if(.., |(own, _)| own == name).last().map(|(_, value)| value)
    }
}

/// libpq takes `+` literally, unlike SQLAlchemy. In `options`, it can only mean the space between two
/// arguments.
fn keep_plus_signs(query: &str) -> String {
    let escape =
        |pair: &str| if pair.starts_with("options") { pair.to_owned() } else { pair.replace('+', "%2B") };
    query.split('&').map(escape).collect::<Vec<_>>().join("&")
}

fn decode(name: &str, text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| format!("{name} is not UTF-8: write % as %25"))
}

/// Host and port. The port is empty if there is none.
fn split_address(address: &str) -> (&str, &str) {
    match address.rsplit_once(':') {
        _ if address.ends_with(']') || address.parse::<Ipv6Addr>().is_ok() => (address, ""),
        // The folder of a Unix socket may have colons.
        Some((_, port)) if address.starts_with('/') && port.parse::<u16>().is_err() => (address, ""),
        parts => parts.unwrap_or((address, "")),
    }
}

/// The parameters of each server, from libpq's three lists.
fn hosts(
    names: Option<String>,
    addresses: Option<String>,
    ports: Option<String>,
) -> Result<Vec<Parameters>, String> {
    let [names, addresses, ports] = [&names, &addresses, &ports]
        .map(|list| list.iter().flat_map(|list| list.split(',')).map(str::trim).collect::<Vec<_>>());
    let names = if names.is_empty() { &addresses } else { &names };
    let count = names.len().max(1);
    if ![0, count].contains(&addresses.len()) {
        return Err("hostaddr must have one address for each host".to_owned());
    }
    if ![0, 1, count].contains(&ports.len()) {
        return Err("must have one port for all hosts, or one for each".to_owned());
    }
    if ports.iter().any(|port| !port.is_empty() && port.parse::<u16>().is_err()) {
        return Err("the port must be a number up to 65535".to_owned());
    }
    let host = |index: usize| {
        let mut host = Parameters::default();
        host.push("host", names.get(index).unwrap_or(&"").trim_matches(['[', ']']));
        host.push("hostaddr", addresses.get(index).unwrap_or(&""));
        host.push("port", ports.get(index).or_else(|| ports.first()).unwrap_or(&""));
        host
    };
    Ok((0..count).map(host).collect())
}

/// Whether sqlx knows the parameter. It would log any other with its value, which may be a secret.
fn is_for_sqlx(name: &str) -> bool {
    matches!(name, "user" | "password" | "dbname" | "options" | "statement-cache-capacity")
        || name.starts_with("options[")
}

/// Goes through a URL, because only then sqlx looks up the host's password in `.pgpass`.
fn connect_options(host: &Parameters, common: &[(String, String)]) -> Result<PgConnectOptions, String> {
    let url = Url::parse_with_params("postgres:///", host.0.iter().chain(common))
        .map_err(|error| error.to_string())?;
    let options = PgConnectOptions::from_url(&url).map_err(|error| error.to_string())?;
    // Errors are logged where statements are sent. Poolers refuse unknown settings.
    Ok(options.extra_float_digits(None).disable_statement_logging())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plus_sign_in_a_password_means_what_it_does_for_the_program_that_wrote_the_url() {
        let value = |url, name| Parameters::parse(url).unwrap().take(name).unwrap();

        assert_eq!(value("postgres://db?password=a+b", "password"), "a+b");
        assert_eq!(value("postgresql+psycopg://db?password=a+b", "password"), "a b");
        assert_eq!(value("postgres://db?options=-c+search_path%3Dhub", "options"), "-c search_path=hub");
    }

    fn parse(text: &str) -> DatabaseUrl {
        DatabaseUrl::parse_with_env(text, |_| None).unwrap()
    }

    #[test]
    fn hosts_and_ports_are_read_in_every_notation() {
        for (text, expected) in [
            ("postgresql+asyncpg://hub:word@db:5433/hub", "db 5433"),
            ("postgres://hub@[::1]/hub", "::1 5432"),
            ("postgres://hub@[::1]:5433/hub", "::1 5433"),
            ("postgres://hub@/hub?host=::1", "::1 5432"),
            ("postgres://hub@db:1/hub?host=other&port=2", "other 2"),
            ("postgres://hub@one:1,[::1]:2,three/hub", "one 1, ::1 2, three 5432"),
            ("postgres:///hub?user=hub&host=one,two&port=7", "one 7, two 7"),
            ("postgresql+psycopg://hub@/hub?host=one:1&host=two:2", "one 1, two 2"),
            ("postgres://hub@/hub?hostaddr=10.0.0.1", "10.0.0.1 5432"),
        ] {
            let servers = parse(text).servers;
            let found: Vec<_> =
                servers.iter().map(|one| format!("{} {}", one.get_host(), one.get_port())).collect();
            assert_eq!(found.join(", "), expected, "{text}");
            assert!(
                servers.iter().all(|one| one.get_username() == "hub" && one.get_database() == Some("hub"))
            );
        }
    }

    #[test]
    fn a_host_that_begins_with_a_slash_is_the_folder_of_a_socket() {
        for text in [
            "postgres://%2Frun%2Fa%3Ab/hub",
            "postgres://%2Frun%2Fa%3Ab:5432/hub",
            "postgres:///hub?host=/run/a:b",
            "postgresql+asyncpg://hub@/hub?host=/run/a:b",
        ] {
            assert_eq!(parse(text).servers[0].get_socket(), Some(&"/run/a:b".into()), "{text}");
        }
    }

    #[test]
    fn a_password_is_decoded_once() {
        let url = parse("postgres://hub:a+b%2540,c:d@e&f@db/hub").servers[0].to_url_lossy();
        assert_eq!(decode("password", url.password().unwrap()).unwrap(), "a+b%40,c:d@e&f");
    }

    #[test]
    fn an_invalid_url_is_refused_with_its_cause_and_without_its_password() {
        for (text, cause) in [
            ("secret", "must be a URL"),
            ("mysql+asyncpg://u:secret@h/d", "must be a URL"),
            ("postgres://u:secret/d", "the port must be"),
            ("postgres://u:sec/secret@h/d", "%2F"),
            ("postgres://u:secret%ff@h/d", "%25"),
            ("postgres://u:secret@a,b,c/d?port=1,2", "one port for all"),
            ("postgres://u:secret@a,b/d?hostaddr=::1", "one address for each"),
            ("postgres://u:secret@h/d?target_session_attrs=standby", "needs the primary"),
            ("postgres://u:secret@h/d?connect_timeout=5s", "number of seconds"),
            ("postgres://u:secret@h/d?sslmode=required", "sslmode must be"),
            ("postgres://u:secret@h/d?sslmode=require&sslrootcert=system", "verify-full"),
        ] {
            let error = DatabaseUrl::parse_with_env(text, |_| None).err().unwrap();
            assert!(error.contains(cause) && !error.contains("secret"), "{text}: {error}");
        }
    }

    #[test]
    fn public_authorities_are_trusted_only_with_a_check_of_the_name() {
        for (query, mode) in [
            ("", "Prefer"),
            ("sslmode=require", "Require"),
            ("ssl=require", "Require"),
            ("ssl=true", "Require"),
            ("sslmode=verify-full&ssl=true", "VerifyFull"),
            ("sslmode=prefer&sslrootcert=ca.pem", "Prefer"),
            ("sslmode=require&sslrootcert=ca.pem", "VerifyCa"),
            ("sslmode=verify-ca&ssl-ca=ca.pem", "VerifyCa"),
            ("sslmode=verify-full&sslrootcert=ca.pem", "VerifyFull"),
            ("sslmode=verify-ca", "VerifyFull"),
            ("sslrootcert=system", "VerifyFull"),
        ] {
            assert_eq!(
                format!("{:?}", parse(&format!("postgres://db/hub?{query}")).tls.mode),
                mode,
                "{query}"
            );
        }
    }

    #[test]
    fn the_url_overrides_the_variables_of_libpq() {
        let env = |name: &str| (name == "PGTARGETSESSIONATTRS").then(|| "read-write".to_owned());
        let target = |text| DatabaseUrl::parse_with_env(text, env).unwrap().target;
        assert_eq!(target("postgres://db/hub"), SessionTarget::ReadWrite);
        assert_eq!(target("postgres://db/hub?target_session_attrs=any"), SessionTarget::Any);
        assert_eq!(target("postgres://a,b/hub?target_session_attrs=any"), SessionTarget::Primary);
    }

    #[test]
    fn a_long_connect_timeout_leaves_time_for_the_next_host() {
        for (hosts, given, expected) in [
            ("a,b", 10, Some(4)),
            ("a,b", 0, Some(4)),
            ("a,b", 2, Some(2)),
            ("a", 10, Some(10)),
            ("a", 0, None),
        ] {
            let url = parse(&format!("postgres://{hosts}/hub?connect_timeout={given}"));
            assert_eq!(url.host_timeout, expected.map(Duration::from_secs), "{hosts} {given}");
        }
    }

    #[test]
    fn parameters_without_effect_are_named() {
        let url = parse("postgres://db/hub?sslcrl=a.crl&options=-c%20a%3Db&channel_binding=require");
        assert_eq!(url.ignored_parameters(), ["sslcrl", "channel_binding"]);
        assert_eq!(url.servers[0].get_options(), Some("-c a=b"));
    }
}
