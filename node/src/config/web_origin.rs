//! Origins of web pages, as browsers name them.

use super::value::{Raw, Setting, ValueKind};

/// Scheme, host and port of a page: `https://console.example.com`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebOrigin(String);

impl WebOrigin {
    /// As browsers send it in `Origin`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Setting for WebOrigin {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let text = raw.single("an origin")?;
        let is_bare = |url: &url::Url| {
            matches!(url.scheme(), "http" | "https")
                && url.path() == "/"
                && url.query().is_none()
                && url.fragment().is_none()
                && url.username().is_empty()
                && url.password().is_none()
        };
        // A pattern would only ever fit itself.
        let url = url::Url::parse(&text).ok().filter(|url| is_bare(url) && !text.contains('*'));
        let url =
            url.ok_or_else(|| format!("{text:?} must be an origin such as https://console.example.com"))?;
        Ok(Self(url.origin().ascii_serialization()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_read_as_browsers_write_it() {
        let read = |text: &str| WebOrigin::parse(&Raw::Text(text.to_owned())).map(|origin| origin.0);
        for (text, origin) in [
            ("https://Console.example.com", "https://console.example.com"),
            ("https://console.example.com:443/", "https://console.example.com"),
            ("http://localhost:3000", "http://localhost:3000"),
        ] {
            assert_eq!(read(text).unwrap(), origin);
        }
        for wrong in [
            "*",
            "null",
            "console.example.com",
            "https://a.example/app",
            "https://*.a.example",
            "ftp://a.example",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
