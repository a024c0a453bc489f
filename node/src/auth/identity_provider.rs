//! Requests to an identity provider: its description (OpenID Connect Discovery 1.0), its key set, and its
//! claims about a person.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hub_core::error::chain;
use hub_core::parse;
use hub_outbound::{
    AllowAll, BodyEnd, Call, FullResponse, HUB_USER_AGENT, Options, SendState, SystemResolver,
};
use hyper::header::{ACCEPT, AUTHORIZATION, LOCATION, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value};
use url::Url;

use crate::config::{Config, Issuer, is_safe_for_keys};
use crate::outbound;

/// How long the provider may take for one answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A response can hold three tokens, each with hundreds of groups.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// What issuers append to their name.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// How to reach an identity provider. Errors are texts for people.
#[derive(Clone)]
pub(crate) struct Provider {
    issuer: String,
    /// If `None`, the issuer says where its key set is.
    jwks_url: Option<String>,
    token_file: Option<PathBuf>,
    options: Options,
}

/// The fields of an issuer's description that the hub reads.
#[derive(Deserialize)]
pub(super) struct Discovery {
    pub(super) issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: Option<String>,
    pub(super) token_endpoint: Option<String>,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
    pub(super) userinfo_endpoint: Option<String>,
    /// RFC 9207. It is a boolean, but a wrong type must not keep the hub from the keys.
    #[serde(default)]
    pub(super) authorization_response_iss_parameter_supported: Value,
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.jwks_url {
            Some(url) => write!(f, "the key set at {url}"),
            None => write!(f, "the key set of {}", self.issuer),
        }
    }
}

impl Provider {
    /// The one whose tokens carry their scopes, if its keys are fetched.
    pub(crate) fn from_config(config: &Config) -> Option<Self> {
        let auth = &config.auth;
        (auth.discover || auth.jwks_url.is_some()).then(|| Self {
            issuer: auth.issuer.clone().unwrap_or_default(),
            jwks_url: auth.jwks_url.clone(),
            token_file: None,
            options: client_options(config, None),
        })
    }

    pub(crate) fn named(config: &Config, issuer: &Issuer) -> Self {
        Self {
            issuer: issuer.issuer.clone(),
            jwks_url: issuer.jwks_url.clone(),
            token_file: issuer.token_file.clone(),
            options: client_options(config, issuer.ca_file.clone()),
        }
    }

    /// Tells its key set from those of others.
    pub(super) fn address(&self) -> &str {
        self.jwks_url.as_deref().unwrap_or(&self.issuer)
    }

    pub(crate) async fn fetch_keys(&self) -> Result<String, String> {
        if let Some(url) = &self.jwks_url {
            return self.get(url).await;
        }

        let Discovery { jwks_uri, .. } = self.discover().await?;
        self.get(&jwks_uri).await.map_err(|reason| format!("{jwks_uri}: {reason}"))
    }

    pub(super) async fn discover(&self) -> Result<Discovery, String> {
        let address = format!("{}{DISCOVERY_PATH}", self.issuer.trim_end_matches('/'));
        let text = self.get(&address).await.map_err(|reason| format!("{address}: {reason}"))?;
        let discovery: Discovery = serde_json::from_str(&text)
            .map_err(|error| format!("{address} does not describe an issuer: {error}"))?;

        if discovery.issuer != self.issuer {
            return Err(format!("{address} describes {:?}: set `issuer` to exactly that", discovery.issuer));
        }
        if !is_safe_for_keys(&discovery.jwks_uri) {
            return Err(format!("{address} leads to {:?}, which is not an https URL", discovery.jwks_uri));
        }
        Ok(discovery)
    }

    /// The claims at the UserInfo endpoint, for a person's access token.
    pub(super) async fn user_info(
        &self,
        url: &str,
        access_token: &str,
    ) -> Result<Map<String, Value>, String> {
        let text =
            self.get_with(url, Some(access_token)).await.map_err(|reason| format!("{url}: {reason}"))?;
        serde_json::from_str(&text).map_err(|_| format!("{url} did not respond with plain JSON"))
    }

    /// Follows no redirect.
    pub(super) async fn send(&self, request: Request<Vec<u8>>) -> Result<Response<Vec<u8>>, String> {
        // Requests are rare, and a new client reads a rotated `ca_file`.
        let client = self
            .options
            .clone()
            .build(Arc::new(AllowAll), Arc::new(SystemResolver))
            .map_err(|error| chain(&error))?;
        let (mut parts, body) = request.into_parts();
        // Common firewall rules block requests without one.
        parts.headers.insert(USER_AGENT, HUB_USER_AGENT);
        let call = Call {
            method: parts.method,
            uri: parts.uri,
            headers: parts.headers,
            body: body.into(),
            timeout: REQUEST_TIMEOUT,
            body_limit: MAX_RESPONSE_BYTES,
            needs_certain_refusal: false,
            send_state: SendState::default(),
        };

        let FullResponse { response, location, body_end, .. } =
            client.call_with_body(call).await.map_err(|error| error.describe().to_owned())?;
        if body_end != BodyEnd::Complete {
            return Err(format!("answered {}, and the answer was cut off", response.status));
        }

        let mut builder = Response::builder().status(response.status);
        if let Some(location) = location {
            builder = builder.header(LOCATION, location);
        }
        builder.body(response.body.to_vec()).map_err(|error| error.to_string())
    }

    async fn get(&self, url: &str) -> Result<String, String> {
        let Some(path) = &self.token_file else { return self.get_with(url, None).await };
        let token = read_token(path).await.map_err(|reason| format!("{}: {reason}", path.display()))?;
        self.get_with(url, Some(&token)).await
    }

    async fn get_with(&self, url: &str, token: Option<&str>) -> Result<String, String> {
        let mut request = Request::get(url).header(ACCEPT, "application/jwk-set+json, application/json");
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }

        let response = self.send(request.body(Vec::new()).map_err(|error| error.to_string())?).await?;
        let status = response.status().as_u16();
        let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
        match location.and_then(|location| Url::parse(url).ok()?.join(location).ok()) {
            _ if response.status() == StatusCode::OK => {
                String::from_utf8(response.into_body()).map_err(|error| error.to_string())
            }
            Some(target) => Err(format!(
                "answered {status}, a redirect to {target}, which the hub does not follow; if you trust that server, put the \
                 final address of the keys into jwks_url"
            )),
            None => Err(format!("answered {status}")),
        }
    }
}

/// Kubernetes would take the certificate for deliveries as an attempt to authenticate.
fn client_options(config: &Config, ca_file: Option<PathBuf>) -> Options {
    let options = outbound::options(config);
    Options {
        ca_file: ca_file.or(options.ca_file),
        client_certificate: None,
        connect_timeout_ms: u32::try_from(config.delivery.connect_timeout.as_millis()).unwrap_or(u32::MAX),
        ..options
    }
}

async fn read_token(path: &Path) -> Result<String, String> {
    let bytes = tokio::fs::read(path).await.map_err(|error| error.to_string())?;
    let text = parse::text(&bytes).map_err(|error| error.to_string())?;
    parse::token(&text).map(str::to_owned)
}
