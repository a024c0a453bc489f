//! Decides which calls go through a forward proxy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// The proxies for `http` and `https` URLs, and the hosts that bypass them. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Proxies(Option<Arc<Matcher>>);

impl Proxies {
    /// Takes the values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. The URLs must pass
    /// [`Self::check_url`].
    #[must_use]
    pub fn new(http: Option<&str>, https: Option<&str>, no_proxy: &[String]) -> Self {
        let bypassed =
            no_proxy.iter().map(|entry| entry.strip_prefix("*.").unwrap_or(entry).trim_matches(['[', ']']));
        let matcher = Matcher::builder()
            .http(http.unwrap_or_default())
            .https(https.unwrap_or_default())
            .no(bypassed.collect::<Vec<_>>().join(","));
        Self(Some(Arc::new(matcher.build_lossy())))
    }

    /// Checks the URL of a proxy.
    ///
    /// # Errors
    /// Says what it must be, without its password.
    pub fn check_url(url: &str) -> Result<(), &'static str> {
        let proxy = Matcher::builder().all(url).build_lossy().intercept(&Uri::from_static("http://target"));
        let is_usable = proxy.as_ref().map(Intercept::uri).is_some_and(|uri| {
            let host = uri.host().unwrap_or_default();
            let address = uri.port_u16().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
            uri.scheme_str() == Some("http")
                && !host.is_empty()
                && uri.authority().is_some_and(|own| *own == address)
        });
        is_usable.then_some(()).ok_or(
            "must be a URL such as http://user:password@proxy:3128, with user and password percent-encoded; \
             https:// and SOCKS proxies are not supported",
        )
    }

    /// The proxy for `target`; `None` if it is called directly.
    #[must_use]
    pub fn for_url(&self, target: &Uri) -> Option<Intercept> {
        let proxy = self.0.as_ref()?.intercept(target)?;
        // To a proxy on another machine, a loopback address means that machine.
        (!is_loopback(target) || is_loopback(proxy.uri())).then_some(proxy)
    }

    /// The proxy for one address of `target`. Both its name and this address can bypass it.
    pub(super) fn for_address(&self, target: &Uri, address: SocketAddr) -> Option<Intercept> {
        self.for_url(target)?;
        self.for_url(&format!("{}://{address}", target.scheme()?).parse().ok()?)
    }
}

fn is_loopback(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_matches_the_name_or_the_resolved_address() {
        for (no_proxy, url, address, is_proxied) in [
            ("", "https://a.test", "192.0.2.1:443", true),
            ("", "http://a.test", "192.0.2.1:80", false),
            ("", "https://a.test", "127.0.0.1:443", false),
            ("b.test", "https://ab.test", "192.0.2.1:443", true),
            ("b.test", "https://a.b.test", "192.0.2.1:443", false),
            ("*.test", "https://a.test", "192.0.2.1:443", false),
            ("192.0.2.0/24", "https://a.test", "192.0.2.1:443", false),
            ("[2001:db8::1]", "https://a.test", "[2001:db8::1]:443", false),
            ("*", "https://192.0.2.1", "192.0.2.1:443", false),
        ] {
            let proxies = Proxies::new(None, Some("proxy.test:3128"), &[no_proxy.to_owned()]);
            let proxy = proxies.for_address(&url.parse().unwrap(), address.parse().unwrap());
            assert_eq!(proxy.is_some(), is_proxied, "{no_proxy} {url} {address}");
        }
    }

    #[test]
    fn only_plain_http_proxies_are_accepted() {
        for url in ["proxy:3128", "http://proxy", "http://a:b%40@[::1]:3128/"] {
            assert_eq!(Proxies::check_url(url), Ok(()), "{url}");
        }
        for url in
            ["https://proxy", "socks5://proxy", "http://proxy:port", "http://a:b@c@proxy", "http://:1", "a b"]
        {
            assert!(Proxies::check_url(url).is_err(), "{url}");
        }
    }
}
