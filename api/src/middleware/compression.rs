//! Compresses responses.

use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::ACCEPT_ENCODING;
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{NotForContentType, Predicate, SizeAbove};

/// Smaller responses fit into one packet, so compressing them gains nothing.
const MIN_COMPRESSED_BYTES: u64 = 1_400;

/// Compresses all but event streams, which must not wait for a full buffer, and backups, which are compressed
/// already.
pub(super) fn layer() -> CompressionLayer<impl Predicate> {
    let predicate = SizeAbove::new(MIN_COMPRESSED_BYTES)
        .and(NotForContentType::SSE)
        .and(NotForContentType::IMAGES)
        .and(NotForContentType::const_new("application/octet-stream"));
    CompressionLayer::new().quality(CompressionLevel::Fastest).compress_when(predicate)
}

/// Ignores that a client refuses uncompressed responses. Otherwise, the compression layer could replace any
/// response with "not acceptable", even one that says that a message was accepted.
pub(super) fn allow_identity_encoding(mut request: Request) -> Request {
    if let Some(accepted) = request.headers().get(ACCEPT_ENCODING).and_then(strip_identity_exclusions) {
        request.headers_mut().insert(ACCEPT_ENCODING, accepted);
    }
    request
}

/// The value without the parts that refuse `identity` or everything else; `None` if there are no such parts.
fn strip_identity_exclusions(value: &HeaderValue) -> Option<HeaderValue> {
    let text = value.to_str().ok()?;
    let refuses = |part: &&str| {
        let (name, quality) = part.split_once(';').unwrap_or((part, ""));
        let zero = quality.trim().to_ascii_lowercase().strip_prefix("q=").and_then(|q| q.parse().ok())
            == Some(0.0_f32);
        zero && matches!(name.trim().to_ascii_lowercase().as_str(), "*" | "identity")
    };
    if !text.split(',').any(|part| refuses(&part)) {
        return None;
    }

    let left: Vec<&str> = text.split(',').filter(|part| !refuses(part)).collect();
    HeaderValue::from_str(&left.join(",")).ok()
}
