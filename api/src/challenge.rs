//! The `WWW-Authenticate` header of refusals (RFC 6750, section 3). It tells client libraries to get a new
//! token, or to ask for more scopes.

use axum::http::HeaderValue;
use hub_core::access::Scope;
use hub_core::error::{Code, code};

/// The header for a refusal with this code; `None` if it has nothing to do with tokens. `scope` would have
/// let the call pass.
pub(crate) fn challenge(code: Code, detail: &str, scope: Option<Scope>) -> Option<HeaderValue> {
    let mut text = "Bearer realm=\"message-hub\"".to_owned();
    match code {
        code::NO_TOKEN => {}
        code::BAD_TOKEN | code::EXPIRED_TOKEN | code::REVOKED_TOKEN => {
            text.push_str(", error=\"invalid_token\"");
            // The RFC allows no double quotes there.
            let detail = detail.replace('"', "'");
            if detail.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'\\') {
                text.push_str(&format!(", error_description=\"{detail}\""));
            }
        }
        code::SCOPE | code::FOREIGN_SERVICE | code::FOREIGN_TRANSACTION => {
            text.push_str(", error=\"insufficient_scope\"");
            if let Some(scope) = scope {
                text.push_str(&format!(", scope=\"{}\"", scope.into_str()));
            }
        }
        _ => return None,
    }
    HeaderValue::from_str(&text).ok()
}
