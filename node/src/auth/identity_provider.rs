//! The key set of an identity provider: at a configured URL, or where the issuer says (OpenID Connect Discovery 1.0).

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use hub_core::error::code;
use hub_outbound::{BodyEnd, Call, FullResponse, MAX_DRAINED_BODY, Outbound, SendState};
use hyper::header::{ACCEPT, HeaderMap, HeaderValue};
use hyper::{Method, Uri};
use serde::Deserialize;

use crate::config::{Config, is_safe_for_keys};
use crate::error::CodedError;

/// How long the provider may take for one answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// What issuers append to their name.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// Where the key set is.
#[derive(Clone, Debug)]
pub(crate) enum Provider {
    /// At this URL.
    KeySet(Uri),
    /// Where this issuer says.
    Issuer(String),
}

/// The fields of an issuer's description that the hub reads.
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeySet(url) => write!(f, "the key set at {url}"),
            Self::Issuer(issuer) => write!(f, "the key set of {issuer}"),
        }
    }
}

impl Provider {
    /// The one that is configured, if any.
    ///
    /// # Errors
    /// Its URL is invalid.
    pub(crate) fn from_config(config: &Config) -> Result<Option<Self>, CodedError> {
        let auth = &config.auth;
        if let Some(url) = &auth.jwks_url {
            let wrong = |error| CodedError::new(code::CONFIG, "JWKS_URL cannot be used").with_source(error);
            return parse(url).map(Self::KeySet).map(Some).map_err(wrong);
        }
        Ok(auth.issuer.clone().filter(|_| auth.discover).map(Self::Issuer))
    }

    /// Fetches the key set. The error is a text for people.
    ///
    /// # Errors
    /// The provider does not answer, or does not return a key set.
    pub(crate) async fn fetch(&self, client: &Outbound) -> Result<String, String> {
        let issuer = match self {
            Self::KeySet(url) => return get(client, url).await,
            Self::Issuer(issuer) => issuer,
        };
        let address = format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'));
        let url = parse(&address).map_err(|error| format!("{address}: {error}"))?;
        let text = get(client, &url).await.map_err(|reason| format!("{address}: {reason}"))?;
        let discovery: DiscoveryDocument = serde_json::from_str(&text)
            .map_err(|error| format!("{address} does not describe an issuer: {error}"))?;
        if discovery.issuer != *issuer {
            return Err(format!(
                "{address} describes {:?}: set auth.issuer to exactly that",
                discovery.issuer
            ));
        }
        let jwks_uri = discovery.jwks_uri;
        if !is_safe_for_keys(&jwks_uri) {
            return Err(format!("{address} leads to {jwks_uri:?}, which is not an https URL"));
        }
        let url = parse(&jwks_uri).map_err(|error| format!("{jwks_uri}: {error}"))?;
        get(client, &url).await.map_err(|reason| format!("{jwks_uri}: {reason}"))
    }
}

fn parse(url: &str) -> Result<Uri, hyper::http::uri::InvalidUri> {
    url.parse()
}

async fn get(client: &Outbound, url: &Uri) -> Result<String, String> {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, HeaderValue::from_static("application/jwk-set+json, application/json"));
    let call = Call {
        method: Method::GET,
        uri: url.clone(),
        headers,
        body: Bytes::new(),
        timeout: REQUEST_TIMEOUT,
        body_limit: MAX_DRAINED_BODY,
        needs_certain_refusal: false,
        send_state: SendState::default(),
    };
    let FullResponse { response, body_end, .. } =
        client.call_with_body(call).await.map_err(|error| error.describe().to_owned())?;
    if response.status != 200 {
        return Err(format!("answered {}", response.status));
    }
    if body_end != BodyEnd::Complete {
        return Err("the answer was cut off".to_owned());
    }
    String::from_utf8(response.body.to_vec()).map_err(|error| error.to_string())
}
