//! Signing in from a browser. A browser's event streams cannot send a token, so it is kept in a cookie.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::{Grant, Principal};
use hub_core::error::code;
use hub_types::session::{GrantView, SessionView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::control::{ChangeRequest, write_audit_records};
use crate::auth::Access;
use crate::extract::{
    Caller, MAX_TOKEN_BYTES, Params, bearer_token, presented_token, reject_body, session_cookie,
};
use crate::hub::Hub;
use crate::problem::Problem;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new().routes(routes!(who)).routes(routes!(sign_in)).routes(routes!(sign_out))
}

fn grant_view(Grant { issuer, subject, group, service, scopes, manages }: Grant) -> GrantView {
    let scopes = scopes.iter().map(|scope| scope.into_str().to_owned()).collect();
    GrantView { issuer, subject, group, service, scopes, manages }
}

/// Show who calls
///
/// The rights of the token that the call carries.
#[utoipa::path(
    get,
    path = "/api/v1/session",
    operation_id = "getSession",
    tag = "sessions",
    responses((status = 200, description = "The caller.", body = SessionView)),
)]
async fn who(
    State(hub): State<Arc<Hub>>,
    Caller(caller): Caller,
    params: Params,
    parts: Parts,
) -> Result<Json<SessionView>, Problem> {
    params.finish()?;

    let claims = match &hub.access {
        Access::Tokens(verifier) => presented_token(&parts).and_then(|token| verifier.provider_claims(token)),
        Access::Open(_) => None,
    };
    let identity = caller.identity.as_ref();
    Ok(Json(SessionView {
        identity: identity.map(|identity| identity.qualified_subject()),
        name: identity.and_then(|identity| identity.name.clone()),
        groups: identity.iter().flat_map(|identity| identity.groups.iter().cloned()).collect(),
        grants: caller.grants.iter().cloned().map(grant_view).collect(),
        manages: caller.manages.iter().cloned().collect(),
        subject: caller.subject.clone(),
        service: caller.service.clone(),
        token_id: caller.token.as_ref().and_then(|token| token.id.clone()),
        scopes: caller.scopes.iter().map(|scope| scope.into_str().to_owned()).collect(),
        needs_token: matches!(hub.access, Access::Tokens(_)),
        no_grant_reason: caller.no_grant_reason.clone(),
        claims,
    }))
}

/// Sign in from a browser
///
/// Puts the token into a cookie that scripts cannot read. From then on, pages that this hub serves can leave
/// the token out, as `EventSource` has to. The cookie has the token's rights, and ends with it.
#[utoipa::path(
    post,
    path = "/api/v1/session",
    operation_id = "signIn",
    tag = "sessions",
    responses((status = 204, description = "Signed in.", headers(
        ("Set-Cookie" = Option<String>, description = "The session; absent if calls need no token."),
    ))),
)]
async fn sign_in(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    params.finish()?;
    reject_body(&hub, body).await?;

    let ChangeRequest { caller: Caller(caller), headers, .. } = &change;
    let token = bearer_token(headers);
    let shortened =
        token.filter(|token| token.len() > MAX_TOKEN_BYTES).and_then(|_| session_token(&hub, caller));
    let token = shortened.as_deref().or(token);
    if token.is_some_and(|token| token.len() > MAX_TOKEN_BYTES) {
        let detail = format!("browsers keep no cookie for a token of more than {MAX_TOKEN_BYTES} bytes");
        return Err(Problem::new(code::TOO_LARGE, detail));
    }

    // So the log knows each person who may need a revocation, even one who has changed nothing.
    if let Some(identity) = caller.identity.as_ref().filter(|_| caller.is_person() && caller.has_any_right())
    {
        let record = change.audit_record(&hub, "session.sign_in".into(), identity.issuer.as_str().into());
        write_audit_records(&hub, vec![record]).await;
    }
    Ok(cookie_response(token.and_then(|token| session_cookie(headers, Some(token)))))
}

/// A short token that ends with the caller's own.
fn session_token(hub: &Hub, caller: &Principal) -> Option<String> {
    let Access::Tokens(verifier) = &hub.access else { return None };
    verifier.issue_session(caller, caller.token.as_ref()?.expires_at?)
}

/// Sign out
///
/// Removes the cookie. The token itself stays valid until it ends.
#[utoipa::path(
    delete,
    path = "/api/v1/session",
    operation_id = "signOut",
    tag = "sessions",
    responses((status = 204, description = "Signed out.", headers(
        ("Set-Cookie" = String, description = "Removes the session."),
    ))),
)]
async fn sign_out(
    State(hub): State<Arc<Hub>>,
    headers: HeaderMap,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    params.finish()?;
    reject_body(&hub, body).await?;
    Ok(cookie_response(session_cookie(&headers, None)))
}

fn cookie_response(cookie: Option<HeaderValue>) -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
    response
}
