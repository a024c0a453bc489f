//! What a token's header must say before its signature is worth checking (RFC 7515 and RFC 8725).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, Header};
use serde_json::Value;

use super::TokenError;

/// The type of the tokens that OpenID Connect Back-Channel Logout sends to a client.
pub(super) const LOGOUT_TYPE: &str = "logout+jwt";

/// What providers sign with the same keys, and for the same audience, as the tokens of their users. Providers
/// give those many types, so the others are not listed.
const OTHER_PURPOSES: [&str; 4] = [LOGOUT_TYPE, "secevent+jwt", "token-introspection+jwt", "dpop+jwt"];

pub(super) fn parse(token: &str) -> Result<Header, TokenError> {
    let header = jsonwebtoken::decode_header(token).map_err(|_| why_unreadable(token))?;
    if header.crit.is_some() {
        return Err(TokenError::Critical);
    }

    // It is a media type, whose prefix may be left out.
    let media_type = header.typ.as_deref().unwrap_or_default().to_ascii_lowercase();
    let name = media_type.strip_prefix("application/").unwrap_or(&media_type);
    match OTHER_PURPOSES.into_iter().find(|purpose| *purpose == name) {
        Some(purpose) => Err(TokenError::Type(purpose)),
        None => Ok(header),
    }
}

/// The library cannot read a header whose algorithm it does not know.
fn why_unreadable(token: &str) -> TokenError {
    let json = token.split('.').next().and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let header: Option<Value> = json.and_then(|json| serde_json::from_slice(&json).ok());

    match header.as_ref().and_then(|header| header["alg"].as_str()) {
        Some(name) if name.parse::<Algorithm>().is_err() => {
            TokenError::Algorithm(format!("{:?}", name.chars().take(20).collect::<String>()))
        }
        _ => TokenError::Malformed,
    }
}
