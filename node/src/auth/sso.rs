//! The console's side of OpenID Connect: the code flow with PKCE. The browser carries what the callback
//! needs, so any node can take it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_api::auth::{LoginRequest, TokenError, Verifier};
use hub_console::{AuthorizationResponse, SSO_CALLBACK, SignInAttempt, SignInError, SignedIn, SingleSignOn};
use hub_core::access::Principal;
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
use serde_json::{Map, Value};
use url::Url;

use super::identity_provider::{Discovery, Provider};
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
        let ProviderClient { client, .. } = ProviderClient::discover(&config).await?;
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

    async fn finish(
        &self,
        attempt: SignInAttempt,
        response: AuthorizationResponse,
        login_challenge: Option<&str>,
    ) -> Result<SignedIn, SignInError> {
        let config = self.settings.current();
        let provider = ProviderClient::discover(&config).await.map_err(SignInError::Failed)?;
        provider.check_issuer(response.iss.as_deref()).map_err(SignInError::Failed)?;
        let code = response.code.map_err(SignInError::Refused)?;

        let caller = self.identify(&config, &provider, attempt, code).await.map_err(SignInError::Failed)?;
        tracing::info!(person = caller.actor(), grants = caller.grants.len(), "signed in");
        if let Some(reason) = &caller.no_grant_reason {
            return Err(SignInError::NoGrant(reason.clone()));
        }

        let now = self.clock.wall();
        let until = now.plus(config.ui_sso.session_ttl);
        let origin = origin(&config).unwrap_or_default();
        let no_session = || SignInError::Failed("no session can be made: see the node's log".to_owned());
        let login_code = login_challenge.map(|challenge| {
            let login = LoginRequest { origin: &origin, challenge };
            self.verifier.issue_login_code(&caller, login, now, until).ok_or_else(no_session)
        });
        Ok(SignedIn {
            token: self.verifier.issue_session(&caller, until).ok_or_else(no_session)?,
            login_code: login_code.transpose()?,
            name: caller.actor(),
        })
    }

    fn redeem(&self, code: &str, secret: &str) -> Result<String, String> {
        self.verifier.redeem_login_code(code, secret, self.clock.wall()).map_err(|error| error.to_string())
    }

    fn can_renew(&self, token: &str) -> bool {
        self.verifier.verify(token, self.clock.wall()) == Err(TokenError::Expired)
            && self
                .verifier
                .holder_of(token)
                .is_some_and(|holder| is_from_issuer(&holder, &self.settings.current()))
    }
}

impl OpenIdConnect {
    /// The person for whom the provider has issued this code.
    async fn identify(
        &self,
        config: &Config,
        provider: &ProviderClient,
        attempt: SignInAttempt,
        code: String,
    ) -> Result<Principal, String> {
        let tokens = provider.exchange_code(code, attempt.code_verifier).await?;

        // The same keys and checks as for a token that a program sends.
        let verified = self.verifier.verify_with_fresh_keys(&tokens.id_token, self.clock.wall()).await;
        let caller = verified.map_err(|error| format!("the provider's ID token is refused: {error}"))?;
        let decoded = jsonwebtoken::dangerous::insecure_decode::<Value>(&tokens.id_token);
        let claims = decoded.map(|token| token.claims).unwrap_or_default();
        if !is_from_issuer(&caller, config) || !is_for_attempt(&claims, config, &attempt.nonce) {
            return Err("the provider's ID token does not belong to this sign-in".to_owned());
        }

        // By default, OpenID Connect has the name and the groups only at the UserInfo endpoint. An address is
        // no group until it is known to be verified, which may also be said only there.
        let is_complete = caller
            .identity
            .as_ref()
            .is_some_and(|identity| identity.name.is_some() && !identity.groups.is_empty());
        if is_complete {
            return Ok(Arc::unwrap_or_clone(caller));
        }
        match provider.add_user_info(claims, &tokens.access_token).await {
            Ok(claims) => self.verifier.with_claims(&caller, &claims).map_err(|error| error.to_string()),
            Err(reason) if caller.has_any_right() => {
                tracing::warn!(reason, "a person signs in with the claims of the ID token alone");
                Ok(Arc::unwrap_or_clone(caller))
            }
            Err(reason) => {
                Err(format!("no grant applies to the ID token, and UserInfo cannot be used: {reason}"))
            }
        }
    }
}

fn is_from_issuer(caller: &Principal, config: &Config) -> bool {
    caller.identity.as_ref().is_some_and(|identity| Some(&identity.issuer) == config.ui_sso.issuer.as_ref())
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

/// The provider as it describes itself, and the hub's client there.
struct ProviderClient {
    client: OidcClient,
    provider: Provider,
    discovery: Discovery,
}

impl ProviderClient {
    async fn discover(config: &Config) -> Result<Self, String> {
        let issuer = configured_issuer(config);
        let (issuer, origin) =
            issuer.zip(origin(config)).ok_or("this node has no settings for single sign-on")?;
        let provider = Provider::named(config, issuer);
        let discovery = provider.discover().await?;

        let endpoint = |name: &str, url: Option<&str>| {
            let url = url.filter(|url| is_safe_for_keys(url)).and_then(|url| Url::parse(url).ok());
            url.ok_or_else(|| format!("{} names no {name} with https", issuer.issuer))
        };
        let auth_url = endpoint("authorization_endpoint", discovery.authorization_endpoint.as_deref())?;
        let token_url = endpoint("token_endpoint", discovery.token_endpoint.as_deref())?;
        let redirect_url =
            RedirectUrl::new(format!("{origin}{SSO_CALLBACK}")).map_err(|error| error.to_string())?;
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic =
            methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));

        let mut client = Client::new(ClientId::new(issuer.audience.clone()))
            .set_auth_uri(AuthUrl::from_url(auth_url))
            .set_token_uri(TokenUrl::from_url(token_url))
            .set_redirect_uri(redirect_url)
            .set_auth_type(if takes_basic { AuthType::BasicAuth } else { AuthType::RequestBody });
        if let Some(secret) = &config.ui_sso.client_secret {
            client = client.set_client_secret(ClientSecret::new(secret.expose().to_owned()));
        }
        Ok(Self { client, provider, discovery })
    }

    /// Checks the parameter `iss` of the callback, which a provider that announces it must send (RFC 9207).
    fn check_issuer(&self, iss: Option<&str>) -> Result<(), String> {
        let Discovery { issuer, authorization_response_iss_parameter_supported: is_announced, .. } =
            &self.discovery;
        match iss {
            Some(iss) if iss != issuer => {
                Err(format!("the response is from {iss:?}, and not from {issuer:?}"))
            }
            None if *is_announced == true => {
                Err(format!("the response does not say that it is from {issuer:?}"))
            }
            _ => Ok(()),
        }
    }

    async fn exchange_code(&self, code: String, code_verifier: String) -> Result<IdTokenResponse, String> {
        let provider = self.provider.clone();
        let http = move |request| {
            let provider = provider.clone();
            async move { provider.send(request).await.map_err(io::Error::other) }
        };

        let request = self
            .client
            .exchange_code(AuthorizationCode::new(code))
            .set_pkce_verifier(PkceCodeVerifier::new(code_verifier));
        let response = request.request_async(&http).await;
        response.map_err(|error| format!("the provider gave no ID token: {}", chain(&error)))
    }

    /// Adds the claims of the UserInfo endpoint that the ID token lacks.
    async fn add_user_info(&self, mut claims: Value, access_token: &AccessToken) -> Result<Value, String> {
        let Some(url) = &self.discovery.userinfo_endpoint else { return Ok(claims) };
        if !is_safe_for_keys(url) {
            return Err(format!("{url} is not an https URL"));
        }

        // The access token may have been swapped (OpenID Connect Core, section 5.3.2).
        let user_info = self.provider.user_info(url, access_token.secret()).await?;
        if user_info.get("sub") != claims.get("sub") {
            return Err(format!("{url} describes another person"));
        }

        if let Value::Object(claims) = &mut claims {
            merge_user_info(claims, user_info);
        }
        Ok(claims)
    }
}

/// The ID token's claims win, except that `email_verified` stays with the address that it is about.
fn merge_user_info(claims: &mut Map<String, Value>, user_info: Map<String, Value>) {
    const ADDRESS: [&str; 2] = ["email", "email_verified"];
    let has_both = |claims: &Map<String, Value>| {
        ADDRESS.iter().all(|name| claims.get(*name).is_some_and(|one| !one.is_null()))
    };
    if !has_both(claims) && has_both(&user_info) {
        claims.retain(|name, _| !ADDRESS.contains(&name.as_str()));
    }

    for (name, value) in user_info {
        claims.entry(name).or_insert(value);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_flag_of_one_address_does_not_verify_another() {
        let address = |email, flag: bool| json!({"email": email, "email_verified": flag});

        for (id_token, user_info, merged) in [
            (json!({"email": "a"}), json!({"email_verified": true}), address("a", true)),
            (json!({"email": "a"}), address("b", true), address("b", true)),
            (json!({"email_verified": true}), address("b", false), address("b", false)),
            (address("a", false), address("b", true), address("a", false)),
        ] {
            let mut claims = id_token.as_object().unwrap().clone();
            merge_user_info(&mut claims, user_info.as_object().unwrap().clone());
            assert_eq!(Value::Object(claims), merged, "{id_token} and {user_info}");
        }
    }
}
