//! The console's side of OpenID Connect: the code flow with PKCE. The browser carries what the callback
//! needs, so any node can take it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_api::auth::Verifier;
use hub_console::{SSO_CALLBACK, SignInAttempt, SingleSignOn};
use hub_core::error::chain;
use hub_core::port::Clock;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AccessToken, AuthType, AuthUrl, AuthorizationCode, Client, ClientId, ClientSecret, CsrfToken,
    EndpointNotSet, EndpointSet, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, Scope,
    StandardRevocableToken, TokenResponse, TokenUrl,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::Url;

use super::identity_provider::Provider;
use crate::config::{Config, Issuer, is_safe_for_keys};
use crate::settings::Settings;

/// What the hub reads of a token response. Some providers give the other fields wrong types, such as a text
/// for `expires_in`.
#[derive(Debug, Serialize, Deserialize)]
struct IdTokenResponse {
    access_token: AccessToken,
    id_token: String,
}

impl TokenResponse for IdTokenResponse {
    type TokenType = BasicTokenType;

    fn access_token(&self) -> &AccessToken {
        &self.access_token
    }

    fn token_type(&self) -> &BasicTokenType {
        &BasicTokenType::Bearer
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        None
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

/// A client with an authorization endpoint and a token endpoint.
type OidcClient = Client<
    BasicErrorResponse,
    IdTokenResponse,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

pub(crate) struct OpenIdConnect {
    pub(crate) settings: Settings,
    pub(crate) verifier: Arc<Verifier>,
    pub(crate) clock: Arc<dyn Clock>,
}

#[async_trait]
impl SingleSignOn for OpenIdConnect {
    fn origin(&self) -> Option<String> {
        origin(&self.settings.current())
    }

    async fn begin(&self) -> Result<(Url, SignInAttempt), String> {
        let config = self.settings.current();
        let (client, _) = discover_client(&config).await?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random().into_secret();

        let (url, state) = client
            .authorize_url(CsrfToken::new_random)
            .add_scope(Scope::new("openid".to_owned()))
            .add_scopes(
                config.ui_sso.scopes.iter().filter(|scope| *scope != "openid").cloned().map(Scope::new),
            )
            .add_extra_param("nonce", &nonce)
            .set_pkce_challenge(challenge)
            .url();
        Ok((url, SignInAttempt { state: state.into_secret(), nonce, code_verifier: verifier.into_secret() }))
    }

    async fn finish(&self, attempt: SignInAttempt, code: String) -> Result<String, String> {
        let config = self.settings.current();
        let id_token = exchange_code(&config, code, attempt.code_verifier).await?;

        // The same keys and checks as for a token that a program sends.
        let now = self.clock.wall();
        let verified = self.verifier.verify_with_fresh_keys(&id_token, now).await;
        let caller = verified.map_err(|error| format!("the provider's ID token is refused: {error}"))?;

        let is_from_issuer =
            caller.identity.as_ref().map(|identity| &identity.issuer) == config.ui_sso.issuer.as_ref();
        let decoded = jsonwebtoken::dangerous::insecure_decode::<Value>(&id_token);
        if !is_from_issuer
            || !decoded.is_ok_and(|token| is_for_attempt(&token.claims, &config, &attempt.nonce))
        {
            return Err("the provider's ID token does not belong to this sign-in".to_owned());
        }

        tracing::info!(person = caller.actor(), grants = caller.grants.len(), "signed in");
        let session = self.verifier.issue_session(&caller, now.plus(config.ui_sso.session_ttl));
        session.ok_or_else(|| "no session can be made: see the node's log".to_owned())
    }
}

fn origin(config: &Config) -> Option<String> {
    Some(Url::parse(config.ui_sso.url.as_ref()?).ok()?.origin().ascii_serialization())
}

fn configured_issuer(config: &Config) -> Option<&Issuer> {
    config.auth.issuers.0.get(config.ui_sso.issuer.as_ref()?)
}

/// With several audiences, `azp` says which client has asked for the token.
fn is_for_attempt(claims: &Value, config: &Config, nonce: &str) -> bool {
    let client_id = configured_issuer(config).map(|issuer| issuer.audience.as_str());
    claims["nonce"] == nonce && claims.get("azp").is_none_or(|party| party.as_str() == client_id)
}

/// Returns the ID token.
async fn exchange_code(config: &Config, code: String, code_verifier: String) -> Result<String, String> {
    let (client, provider) = discover_client(config).await?;
    let http = move |request| {
        let provider = provider.clone();
        async move { provider.send(request).await.map_err(io::Error::other) }
    };

    let request = client
        .exchange_code(AuthorizationCode::new(code))
        .set_pkce_verifier(PkceCodeVerifier::new(code_verifier));
    match request.request_async(&http).await {
        Ok(response) => Ok(response.id_token),
        Err(error) => Err(format!("the provider gave no ID token: {}", chain(&error))),
    }
}

async fn discover_client(config: &Config) -> Result<(OidcClient, Provider), String> {
    let issuer = configured_issuer(config);
    let (issuer, origin) =
        issuer.zip(origin(config)).ok_or("this node has no settings for single sign-on")?;
    let provider = Provider::named(config, issuer);
    let discovery = provider.discover().await?;

    let endpoint = |name: &str, url: Option<String>| {
        let url = url.filter(|url| is_safe_for_keys(url)).and_then(|url| Url::parse(&url).ok());
        url.ok_or_else(|| format!("{} names no {name} with https", issuer.issuer))
    };
    let methods = discovery.token_endpoint_auth_methods_supported;
    let takes_basic =
        methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));

    let mut client = Client::new(ClientId::new(issuer.audience.clone()))
        .set_auth_uri(AuthUrl::from_url(endpoint(
            "authorization_endpoint",
            discovery.authorization_endpoint,
        )?))
        .set_token_uri(TokenUrl::from_url(endpoint("token_endpoint", discovery.token_endpoint)?))
        .set_redirect_uri(
            RedirectUrl::new(format!("{origin}{SSO_CALLBACK}")).map_err(|error| error.to_string())?,
        )
        .set_auth_type(if takes_basic { AuthType::BasicAuth } else { AuthType::RequestBody });
    if let Some(secret) = &config.ui_sso.client_secret {
        client = client.set_client_secret(ClientSecret::new(secret.expose().to_owned()));
    }
    Ok((client, provider))
}
