//! What the API and the console read from a browser's request: its cookies, and which page has sent it.

/// The value of a cookie. `headers` are the values of all `Cookie` headers.
pub fn cookie<'a>(headers: impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    let mut pairs = headers.flat_map(|text| text.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(found, _)| *found == name).map(|(_, value)| value)
}

/// The token in the value of an `Authorization` header.
pub fn bearer_token(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Who has caused a request. Browsers also send a page's cookies for the pages at other ports of the same
/// host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Initiator {
    /// A page of this hub.
    SameOrigin,
    /// Any other page.
    CrossOrigin,
    /// The user, in the address bar.
    User,
    /// The request does not say: no browser has sent it, or it is a read over plain HTTP.
    Unknown,
}

impl Initiator {
    /// Reads the headers `Sec-Fetch-Site`, `Origin` and `Host`. Over plain HTTP, browsers leave the first
    /// out.
    #[must_use]
    pub fn new(site: Option<&str>, origin: Option<&str>, host: Option<&str>) -> Self {
        let is_own = |origin: &str| origin.split_once("://").is_some_and(|(_, from)| Some(from) == host);

        match (site, origin) {
            (Some("same-origin"), _) => Self::SameOrigin,
            (Some("none"), _) => Self::User,
            (None, Some(origin)) if is_own(origin) => Self::SameOrigin,
            (None, None) => Self::Unknown,
            _ => Self::CrossOrigin,
        }
    }
}
