//! Values of settings: how they are written, and how they are parsed.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hub_core::history::HistoryLimit;
use hub_core::parse;
use hub_storage::rabbitmq::Prefix;
use hub_tls::Mode;
use ipnet::IpNet;
use secrecy::{ExposeSecret, SecretString};
use uuid::Uuid;

/// A value as written.
#[derive(Clone, PartialEq, Eq)]
pub enum Raw {
    /// Text, from any layer.
    Text(String),
    /// A number in the file.
    Integer(i64),
    /// `true` or `false` in the file, or a flag without a value.
    Bool(bool),
    /// An array in the file, or a repeated flag.
    List(Vec<Self>),
    /// A table in the file, or an array of them, as JSON.
    Tables(serde_json::Value),
    /// A kind of value that no setting accepts.
    Unsupported(&'static str),
}

impl Raw {
    /// The value as one text, as written in the environment.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Integer(number) => number.to_string(),
            Self::Bool(value) => value.to_string(),
            Self::List(items) => items.iter().map(Self::text).collect::<Vec<_>>().join(","),
            Self::Tables(json) => json.to_string(),
            Self::Unsupported(kind) => format!("a {kind}"),
        }
    }

    /// Removes what editors, shells and Docker add around a text.
    pub(super) fn clean(self) -> Self {
        match self {
            Self::Text(text) => Self::Text(parse::value(&text).to_owned()),
            other => other,
        }
    }

    /// The value as one text, if it is a single value.
    pub(super) fn single(&self, expected: &str) -> Result<String, String> {
        match self {
            Self::Text(_) | Self::Integer(_) | Self::Bool(_) => Ok(self.text()),
            Self::List(_) => Err(format!("must be {expected}, not a list")),
            Self::Tables(_) => Err(format!("must be {expected}, not a table")),
            Self::Unsupported(kind) => Err(format!("must be {expected}, not a {kind}")),
        }
    }
}

impl fmt::Debug for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Raw(..)")
    }
}

/// How a value is written in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// In quotes.
    Text,
    /// Unquoted.
    Number,
    /// `true` or `false`.
    Bool,
    /// An array of texts.
    List,
    /// Tables by name. In the environment, a JSON object.
    Table,
    /// An array of tables. In the environment, a JSON array.
    TableList,
}

/// A type that a setting can have.
pub trait Setting: Clone + PartialEq {
    /// How it is written in the file.
    const FORM: ValueKind;
    /// Whether it is secret: never shown, and may be given by `NAME_FILE`.
    const SECRET: bool = false;
    /// Whether it names a file or a folder.
    const PATH: bool = false;
    /// Parses the value; the error says what it must be.
    ///
    /// # Errors
    /// What the value must be.
    fn parse(raw: &Raw) -> Result<Self, String>;
}

fn number(raw: &Raw) -> Result<u64, String> {
    parse::number(&raw.single("a number")?)
}

macro_rules! integer_setting {
    ($($type:ty)*) => {$(
        impl Setting for $type {
            const FORM: ValueKind = ValueKind::Number;
            fn parse(raw: &Raw) -> Result<Self, String> {
                // What does not fit the type does not fit the setting's range either, whose check names the
                // true limit.
                Ok(number(raw)?.try_into().unwrap_or(<$type>::MAX))
            }
        }
    )*};
}

integer_setting!(u8 u16 u32 u64 usize);

impl Setting for bool {
    const FORM: ValueKind = ValueKind::Bool;
    fn parse(raw: &Raw) -> Result<Self, String> {
        parse::boolean(&raw.single("true or false")?).ok_or_else(|| "must be true or false".to_owned())
    }
}

impl Setting for String {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        raw.single("a text")
    }
}

impl Setting for PathBuf {
    const FORM: ValueKind = ValueKind::Text;
    const PATH: bool = true;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let text = raw.single("a path")?;
        if text.is_empty() { Err("must be a path".to_owned()) } else { Ok(text.into()) }
    }
}

impl Setting for Prefix {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let text = raw.single("a text")?;
        text.parse().map_err(|error: hub_storage::rabbitmq::PrefixError| error.to_string())
    }
}

impl Setting for Uuid {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let expected = "must be an id such as 0b6e3d0c-52f1-4d55-8a1f-3c2f8f1f9a10";
        Self::parse_str(&raw.single("an id")?).map_err(|_| expected.to_owned())
    }
}

impl Setting for Mode {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let expected = || format!("must be one of {}", Self::ALL.map(<&str>::from).join(", "));
        raw.text().to_ascii_lowercase().parse().map_err(|()| expected())
    }
}

impl Setting for Duration {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        parse::duration(&raw.single("a duration such as 250ms, 30s or 7d")?)
    }
}

/// A duration whose description says that it is in seconds, so that it needs no unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seconds(pub Duration);

impl Setting for Seconds {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        parse::duration_or_seconds(&raw.single("a duration such as 30s or 5m")?).map(Self)
    }
}

impl Setting for SocketAddr {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let expected = "must be an address and port such as 127.0.0.1:8200 or [::]:8200";
        raw.single("an address and port")?.parse().map_err(|_| expected.to_owned())
    }
}

impl Setting for IpNet {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let text = raw.single("a network")?;
        let net = text.parse().or_else(|_| text.parse::<std::net::IpAddr>().map(Self::from));
        net.map_err(|_| format!("{text:?} must be a network such as 10.0.0.0/8 or fd00::/8"))
    }
}

/// Whether the value is empty.
fn is_empty(raw: &Raw) -> bool {
    matches!(raw, Raw::Text(text) if parse::value(text).is_empty())
}

impl<T: Setting> Setting for Option<T> {
    const FORM: ValueKind = T::FORM;
    const SECRET: bool = T::SECRET;
    const PATH: bool = T::PATH;
    fn parse(raw: &Raw) -> Result<Self, String> {
        if is_empty(raw) { Ok(None) } else { T::parse(raw).map(Some) }
    }
}

impl<T: Setting> Setting for Vec<T> {
    const FORM: ValueKind = ValueKind::List;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let split = |text: &str| {
            parse::list(text).into_iter().map(|part| Raw::Text(part.to_owned())).collect::<Vec<_>>()
        };
        let items = match raw {
            Raw::List(items) => items
                .iter()
                .flat_map(|item| if let Raw::Text(text) = item { split(text) } else { vec![item.clone()] })
                .collect(),
            single => split(&single.single("a list")?),
        };
        items.iter().map(T::parse).collect()
    }
}

/// A number of bytes: `1MiB`, `512 KiB`, `1048576`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

impl Setting for ByteSize {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        parse::size(&raw.single("a number of bytes")?).map(Self)
    }
}

impl Setting for HistoryLimit {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        if raw.text().eq_ignore_ascii_case("auto") {
            return Ok(Self::Auto);
        }
        match ByteSize::parse(raw)
            .map_err(|problem| format!("{problem}; or write auto, or 0 for no limit"))?
        {
            ByteSize(0) => Ok(Self::Unlimited),
            ByteSize(bytes) => Ok(Self::Bytes(bytes)),
        }
    }
}

/// A host name or address, and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// Name or address; IPv6 without brackets.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Setting for HostPort {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let text = raw.single("host:port")?;
        let wrong = || format!("{text:?} must be host:port, such as hub-1:8300");
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let port: u16 = port.parse().map_err(|_| wrong())?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
        if bare.is_empty() || port == 0 || !bare.chars().all(legal) || (bare == host && host.contains(':')) {
            return Err(wrong());
        }
        Ok(Self { host: bare.to_owned(), port })
    }
}

/// A secret: never printed. It is kept as written.
#[derive(Clone, Debug)]
pub struct Secret {
    text: SecretString,
    /// The file that it was read from; set only for the URLs of servers.
    pub(crate) file: Option<PathBuf>,
}

impl Secret {
    /// The secret itself, without surrounding characters. Review every use carefully.
    #[must_use]
    pub fn expose(&self) -> &str {
        parse::value(self.text.expose_secret())
    }

    /// For a key: every accepted form, the clean one first. See [`parse::keys`].
    #[must_use]
    pub fn keys(&self) -> Vec<&str> {
        parse::keys(self.text.expose_secret())
    }
}

/// Only detects changed settings. Secrets sent by others are compared in constant time elsewhere.
impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.text.expose_secret() == other.text.expose_secret()
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self { text: text.into(), file: None }
    }
}

impl Setting for Secret {
    const FORM: ValueKind = ValueKind::Text;
    const SECRET: bool = true;
    fn parse(raw: &Raw) -> Result<Self, String> {
        raw.single("a text").map(Self::from)
    }
}
