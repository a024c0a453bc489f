//! The cookie of a browser that has signed in. It holds the caller's token, so that every node can read it,
//! and it counts only for pages that the hub itself serves.

use axum::http::header::{ACCEPT, COOKIE, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method};
use hub_types::browser::{self, Initiator};

/// The name of the cookie that holds the token of a browser that has signed in.
pub const SESSION_COOKIE: &str = "message-hub-session";

/// The longest token that fits: browsers drop larger cookies without a word.
pub(crate) const MAX_TOKEN_BYTES: usize = 4_000;

/// The cookie that signs a browser in with `token`, or out without one. Scripts cannot read it. Only a page
/// that was loaded over plain HTTP gets a cookie that browsers also send over plain HTTP. It is `Lax`, so
/// that a link from another site opens a page of the console.
pub(crate) fn session_cookie(headers: &HeaderMap, token: Option<&str>) -> Option<HeaderValue> {
    let is_plain = headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"http://"));
    let secure = if is_plain { "" } else { "; Secure" };
    let (token, end) = token.map_or(("", "; Max-Age=0"), |token| (token, ""));
    let text = format!("{SESSION_COOKIE}={token}; Path=/; HttpOnly; SameSite=Lax{secure}{end}");
    HeaderValue::from_str(&text).ok()
}

/// The token of a browser that has signed in, if a page of this hub sent the request.
pub(super) fn session_token(parts: &Parts) -> Option<&str> {
    let cookies = parts.headers.get_all(COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    let token = browser::cookie(cookies, SESSION_COOKIE)?;

    let header = |name| parts.headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let host = parts.uri.authority().map(|host| host.as_str()).or_else(|| header(HOST.as_str()));
    let is_read = matches!(parts.method, Method::GET | Method::HEAD);
    // Over plain HTTP, browsers do not say who has begun a navigation, so it may be another site.
    let is_navigation = header(ACCEPT.as_str()).is_some_and(|accept| accept.starts_with("text/html"));
    let is_allowed = match Initiator::new(header("sec-fetch-site"), header(ORIGIN.as_str()), host) {
        Initiator::SameOrigin => true,
        Initiator::CrossOrigin => false,
        Initiator::User => is_read,
        Initiator::Unknown => is_read && !is_navigation,
    };
    is_allowed.then_some(token)
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn token(method: &str, headers: &[(&str, &str)]) -> Option<String> {
        let mut request = Request::builder().method(method).uri("/").header("host", "hub:8200");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let cookie = format!("a=b; {SESSION_COOKIE}=t.o.k; c=d");
        let (parts, ()) = request.header("cookie", cookie).body(()).unwrap().into_parts();
        session_token(&parts).map(str::to_owned)
    }

    #[test]
    fn only_pages_of_the_hub_use_the_cookie() {
        let site = "sec-fetch-site";
        let origin = "origin";
        for (headers, reads, writes) in [
            (&[][..], true, false),
            (&[(site, "same-origin")], true, true),
            (&[(site, "none")], true, false),
            (&[(site, "same-site")], false, false),
            (&[(site, "cross-site"), (origin, "http://hub:8200")], false, false),
            (&[(origin, "http://hub:8200")], true, true),
            (&[(origin, "http://hub:3000")], false, false),
            (&[(origin, "null")], false, false),
            (&[(site, "cross-site"), ("sec-fetch-dest", "document")], false, false),
            (&[("accept", "text/html,*/*;q=0.8")], false, false),
        ] {
            let found = (token("GET", headers).is_some(), token("POST", headers).is_some());
            assert_eq!(found, (reads, writes), "{headers:?}");
        }
        assert_eq!(token("GET", &[]).as_deref(), Some("t.o.k"));
    }

    #[test]
    fn the_cookie_is_out_of_reach() {
        let cookie = |origin: &str, token| {
            let headers = [(ORIGIN, origin.parse().unwrap())].into_iter().collect();
            session_cookie(&headers, token).unwrap().to_str().unwrap().to_owned()
        };
        let rest = "Path=/; HttpOnly; SameSite=Lax";
        assert_eq!(cookie("http://hub", Some("t")), format!("{SESSION_COOKIE}=t; {rest}"));
        assert_eq!(cookie("https://hub", Some("t")), format!("{SESSION_COOKIE}=t; {rest}; Secure"));
        assert_eq!(cookie("https://hub", None), format!("{SESSION_COOKIE}=; {rest}; Secure; Max-Age=0"));
    }
}
