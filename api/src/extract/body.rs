//! Reads bodies, and checks their type, size, time of arrival and memory.

use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hub_core::error::code;

use crate::hub::Hub;
use crate::load::BodyReservation;
use crate::problem::Problem;

/// The body of a call that needs none.
const EMPTY_OBJECT: Bytes = Bytes::from_static(b"{}");

/// The supported media types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MediaType {
    /// `application/json`.
    Json,
    /// `application/x-ndjson`.
    Ndjson,
}

/// A body, with the memory reserved for it.
pub(crate) struct RequestBody {
    /// Its bytes.
    pub(crate) bytes: Bytes,
    /// Its type.
    pub(crate) media: MediaType,
    _reservation: BodyReservation,
}

impl RequestBody {
    /// The bytes of an optional object; `{}` if there are none. Many clients name a content type even if they
    /// send no body, and generated ones send `null` for a body that is left out.
    pub(crate) fn or_empty_object(&self) -> &[u8] {
        if matches!(self.bytes.trim_ascii(), b"" | b"null") { b"{}" } else { &self.bytes }
    }
}

/// Reads a body of at most `limit` bytes. `allow_ndjson` says whether NDJSON is accepted.
pub(crate) async fn read_body(
    hub: &Arc<Hub>,
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    allow_ndjson: bool,
) -> Result<RequestBody, Problem> {
    let media = media_type(headers, allow_ndjson)?;
    let (reservation, free) = hub.load.reserve(expected_size(headers, limit)?);
    if !free {
        hub.metrics.rejected("body_memory");
        return Err(Problem::new(code::OVERLOADED, "this node is already reading too many bodies")
            .retry_after(std::time::Duration::from_secs(1)));
    }
    read_reserved(hub, media, body, limit, reservation).await
}

/// Reads the small body of a call that operates breakers. It is accepted no matter how many other bodies are
/// being read.
pub(crate) async fn read_priority_body(
    hub: &Arc<Hub>,
    headers: &HeaderMap,
    body: Body,
) -> Result<RequestBody, Problem> {
    const LIMIT: usize = 16 << 10;
    let media = media_type(headers, false)?;
    let (reservation, _) = hub.load.reserve(expected_size(headers, LIMIT)?);
    read_reserved(hub, media, body, LIMIT, reservation).await
}

/// The announced size; the limit if there is none.
fn expected_size(headers: &HeaderMap, limit: usize) -> Result<usize, Problem> {
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let size = announced.unwrap_or(limit);
    if size > limit { Err(too_large(limit)) } else { Ok(size) }
}

async fn read_reserved(
    hub: &Hub,
    media: MediaType,
    body: Body,
    limit: usize,
    reservation: BodyReservation,
) -> Result<RequestBody, Problem> {
    let bytes = collect(hub, body, limit).await?;
    hub.metrics.body_bytes.inc_by(bytes.len() as u64);
    Ok(RequestBody { bytes, media, _reservation: reservation })
}

/// Reads the whole body, if it is small enough and arrives in time.
async fn collect(hub: &Hub, body: Body, limit: usize) -> Result<Bytes, Problem> {
    let timeout = hub.options.get().body_timeout;
    match tokio::time::timeout(timeout, Limited::new(body, limit).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large(limit)),
        Ok(Err(error)) => Err(Problem::new(code::BAD_REQUEST, format!("the body broke off: {error}"))),
        Err(_) => {
            hub.metrics.rejected("body_timeout");
            let detail = format!("the body did not arrive within {} s", timeout.as_secs_f32());
            Err(Problem::new(code::HEADER_TIMEOUT, detail))
        }
    }
}

/// For calls without a body: a body is refused, never ignored. `{}` counts as none.
pub(crate) async fn reject_body(hub: &Hub, body: Body) -> Result<(), Problem> {
    const MAX_IGNORED_BYTES: usize = 1_024;
    match collect(hub, body, MAX_IGNORED_BYTES).await?.trim_ascii() {
        [] | b"{}" => Ok(()),
        _ => Err(super::params::bad_field("", "this call takes no body")),
    }
}

/// For calls with an optional body, if they [seem to have none](has_no_body). A body that comes nevertheless
/// is refused, since it has no type.
pub(crate) async fn reject_untyped_body(hub: &Hub, headers: &HeaderMap, body: Body) -> Result<(), Problem> {
    match reject_body(hub, body).await {
        Err(problem) if problem.code() == code::INVALID_FIELDS => media_type(headers, false).and(Ok(())),
        read => read,
    }
}

/// Whether the request says that its body is JSON.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    media_type(headers, false).is_ok()
}

/// Reads the body of a call that needs none: without one it is an empty object.
pub(crate) async fn read_optional_body(
    hub: &Arc<Hub>,
    headers: &HeaderMap,
    body: Body,
    limit: usize,
) -> Result<RequestBody, Problem> {
    if !body.is_end_stream() {
        let body = read_body(hub, headers, body, limit, false).await?;
        let bytes = if body.or_empty_object() == b"{}" { EMPTY_OBJECT } else { body.bytes };
        return Ok(RequestBody { bytes, ..body });
    }
    let (reservation, _) = hub.load.reserve(0);
    Ok(RequestBody { bytes: EMPTY_OBJECT, media: MediaType::Json, _reservation: reservation })
}

/// Whether the request has no body.
pub(crate) fn has_no_body(headers: &HeaderMap) -> bool {
    !headers.contains_key(CONTENT_TYPE) || headers.get(CONTENT_LENGTH).is_some_and(|length| length == "0")
}

fn media_type(headers: &HeaderMap, allow_ndjson: bool) -> Result<MediaType, Problem> {
    if headers.get(CONTENT_ENCODING).is_some_and(|value| !value.as_bytes().eq_ignore_ascii_case(b"identity"))
    {
        return Err(Problem::new(
            code::MEDIA_TYPE,
            "compressed bodies are not supported: leave out Content-Encoding",
        ));
    }
    let value = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    if value == Some(b"application/json") {
        return Ok(MediaType::Json);
    }
    let text = value.and_then(|bytes| std::str::from_utf8(bytes).ok()).unwrap_or("");
    let essence = text.split(';').next().unwrap_or("").trim();
    let charset_fits = text.split(';').skip(1).all(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        !name.trim().eq_ignore_ascii_case("charset")
            || value.trim().trim_matches('"').eq_ignore_ascii_case("utf-8")
    });
    let is_json = ["application/json", "application/merge-patch+json"]
        .iter()
        .any(|json| essence.eq_ignore_ascii_case(json));
    if charset_fits && is_json {
        Ok(MediaType::Json)
    } else if charset_fits && allow_ndjson && essence.eq_ignore_ascii_case("application/x-ndjson") {
        Ok(MediaType::Ndjson)
    } else {
        let taken =
            if allow_ndjson { "application/json or application/x-ndjson" } else { "application/json" };
        let given = if text.is_empty() { "no content type" } else { "another content type" };
        Err(Problem::new(code::MEDIA_TYPE, format!("the body must be {taken} in UTF-8; it has {given}")))
    }
}

fn too_large(limit: usize) -> Problem {
    Problem::new(code::TOO_LARGE, format!("the body may have at most {limit} bytes"))
}
