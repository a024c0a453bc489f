//! Builds a client: checks its addresses and its token, and sets up its connections.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use secrecy::SecretString;
use url::Url;

use super::credentials::Credentials;
use super::{Client, Error};

/// How long an unused connection is kept. The pool may open a spare one, which a node closes after ten
/// seconds.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Which nodes to call, and with which token.
#[derive(Clone, Debug)]
pub struct Options {
    /// Base URLs of nodes, in the order in which they are tried.
    pub urls: Vec<Url>,
    /// Bearer token.
    pub token: Option<SecretString>,
    /// Timeout for the whole call, over all nodes and repeats. The hub remembers the keys of most changes for
    /// only a minute (those of messages and transactions for longer), so a longer timeout can carry out such
    /// a change twice.
    pub timeout: Duration,
    /// Authorities (PEM) to trust for the nodes' certificates, besides the public ones.
    pub authorities: Option<Vec<u8>>,
}

pub(super) type Connector = hyper_util::client::legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

impl Options {
    /// Builds the client.
    ///
    /// # Errors
    /// When an address or the token cannot be used.
    pub fn build(mut self) -> Result<Client, Error> {
        for url in &mut self.urls {
            // The hub takes a token. A user and a password are never sent, and must not be in errors.
            let _unless_unfit = url.set_username("").and_then(|()| url.set_password(None));
            let fits = matches!(url.scheme(), "http" | "https") && url.host_str().is_some();
            if !fits || url.cannot_be_a_base() || url.query().is_some() {
                let reason = "must be http://host:port or https://host:port".to_owned();
                return Err(Error::Address { url: url.to_string(), reason });
            }
        }
        let credentials = Credentials::fixed(self.token.as_ref())?;

        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        http.set_connect_timeout(Some(Duration::from_secs(3)));
        let https = HttpsConnectorBuilder::new()
            .with_tls_config(hub_tls::trust(self.authorities.as_deref())?)
            .https_or_http()
            .enable_http1()
            .wrap_connector(http);
        let connector = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .build(https);
        Ok(Client::new(self.urls, credentials, self.timeout, connector))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_not_repeated() {
        let built = |url: &str| {
            Options {
                urls: vec![url.parse().unwrap()],
                token: None,
                timeout: Duration::MAX,
                authorities: None,
            }
            .build()
        };
        assert_eq!(built("http://me:hunter2@hub:8200").unwrap().urls()[0].as_str(), "http://hub:8200/");
        let error = built("http://me:hunter2@hub:8200/?x").unwrap_err().to_string();
        assert!(error.contains("hub:8200") && !error.contains("hunter2"), "{error}");
    }
}
