//! The cookies that the console reads and sets. The session's own is set by the API.

use axum::http::header::{COOKIE, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, Method};
use hub_types::browser::{self, Initiator};

use crate::random::random;

/// Holds what every form has to repeat. A page of another origin can send the cookie, but cannot read it.
const FORM_COOKIE: &str = "message-hub-form";

/// The value of a cookie.
pub(crate) fn value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let texts = headers.get_all(COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    browser::cookie(texts, name).filter(|value| !value.is_empty())
}

/// The key that the forms of a page repeat, and the cookie to set if the browser has none yet.
#[derive(Clone, Debug)]
pub(crate) struct FormKey {
    /// The text in each form.
    pub(crate) text: String,
    /// The cookie, if it is new.
    pub(crate) cookie: Option<HeaderValue>,
}

impl FormKey {
    /// The browser's key, or a new one.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        if let Some(text) = value(headers, FORM_COOKIE) {
            return Self { text: text.to_owned(), cookie: None };
        }

        // A form from another site comes without the cookie, and a new one would break the open tabs.
        let is_foreign_form = headers.contains_key(ORIGIN) && initiator(headers) == Initiator::CrossOrigin;
        let Some(random) = random().filter(|_| !is_foreign_form) else {
            // No form matches an empty key, so people can read the pages, but change nothing.
            return Self { text: String::new(), cookie: None };
        };
        let text = format!("{random:032x}");
        let cookie = format!("{FORM_COOKIE}={text}; Path=/ui; HttpOnly; SameSite=Lax");
        Self { cookie: HeaderValue::from_str(&cookie).ok(), text }
    }

    /// Whether a form that was sent with these headers came from a page of the console.
    pub(crate) fn matches(headers: &HeaderMap, sent: Option<&str>) -> bool {
        let expected = value(headers, FORM_COOKIE);
        expected.is_some()
            && expected == sent
            && matches!(initiator(headers), Initiator::SameOrigin | Initiator::Unknown)
    }
}

/// Whether the session's cookie counts for this request. Another origin may only open a page with it.
pub(crate) fn allows_session(method: &Method, headers: &HeaderMap) -> bool {
    let is_top_level = headers.get("sec-fetch-dest").is_some_and(|destination| destination == "document");
    initiator(headers) != Initiator::CrossOrigin || (method == Method::GET && is_top_level)
}

fn initiator(headers: &HeaderMap) -> Initiator {
    // A header that is not text still counts, and matches nothing.
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    Initiator::new(header("sec-fetch-site"), header("origin"), header("host"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_forms_of_the_console_count() {
        let key = FormKey::from_headers(&HeaderMap::new());
        let cookie = key.cookie.unwrap();
        let pair = cookie.to_str().unwrap().split(';').next().unwrap().to_owned();
        let own = headers(&[("cookie", &format!("a=b; {pair}"))]);
        assert!(FormKey::from_headers(&own).cookie.is_none());
        assert!(FormKey::matches(&own, Some(&key.text)));
        assert!(!FormKey::matches(&own, Some("0")));
        assert!(!FormKey::matches(&own, None));
        assert!(!FormKey::matches(&HeaderMap::new(), None));
        assert!(!FormKey::matches(&headers(&[("cookie", "message-hub-form=")]), Some("")));
        let foreign = headers(&[("cookie", &pair), ("sec-fetch-site", "same-site")]);
        assert!(!FormKey::matches(&foreign, Some(&key.text)));
    }

    #[test]
    fn another_site_uses_the_session_only_to_open_a_page() {
        let allows = |method, destination| {
            allows_session(
                &method,
                &headers(&[("sec-fetch-site", "cross-site"), ("sec-fetch-dest", destination)]),
            )
        };
        assert!(allows(Method::GET, "document"));
        assert!(
            !allows(Method::POST, "document")
                && !allows(Method::GET, "iframe")
                && !allows(Method::GET, "empty")
        );
    }

    #[test]
    fn a_form_from_another_site_does_not_replace_the_key_of_the_open_tabs() {
        let foreign = headers(&[("sec-fetch-site", "cross-site"), ("origin", "https://other.example")]);
        assert!(FormKey::from_headers(&foreign).cookie.is_none());
    }

    #[test]
    fn over_plain_http_the_origin_tells_pages_apart() {
        for (origin, fits) in
            [("http://hub:8200", true), ("http://hub:3000", false), ("http://hub", false), ("null", false)]
        {
            let pairs = [("cookie", "message-hub-form=k"), ("host", "hub:8200"), ("origin", origin)];
            assert_eq!(FormKey::matches(&headers(&pairs), Some("k")), fits, "{origin}");
        }
        // Behind a proxy that changes the host, browsers that use HTTPS still know their own pages.
        let proxied = [
            ("cookie", "message-hub-form=k"),
            ("host", "node-1:8200"),
            ("origin", "https://hub.example.com"),
            ("sec-fetch-site", "same-origin"),
        ];
        assert!(FormKey::matches(&headers(&proxied), Some("k")));
    }
}
