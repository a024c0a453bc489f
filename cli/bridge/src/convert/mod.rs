//! What a message keeps on its way between AMQP and the hub. Pure: the routes do all I/O.

mod body;
mod celery;
mod inbound;
mod loops;
mod mapping;
mod outbound;
mod pointer;
mod reply;
mod template;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_daemon::TOO_LARGE;
use hub_storage::rabbitmq::bridge::{TooLong, is_broker_header};
use serde_json::json;

pub(crate) use self::body::ContentType;
pub(crate) use self::inbound::{BatchItem, addressed, caller_of_refused, to_hub};
pub(crate) use self::mapping::{Mapping, Source};
pub(crate) use self::outbound::{MessageField, is_skipped, to_amqp};
pub(crate) use self::reply::{AmqpCaller, Reply, ReplyMapping, ReplyTemplates};
pub(crate) use self::template::Template;

const TENANT: &str = "hub-tenant";
/// The entry of the metadata that says how the content is encoded.
const CONTENT_TYPE: &str = "content_type";
/// Headers that are no metadata. Those of the broker can change between deliveries, and a repeat must have
/// the same bytes.
const RESERVED_PREFIXES: [&str; 5] = ["hub-", "x-first-death-", "x-last-death-", "traceparent", "tracestate"];

/// Why the other side can never take a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConvertError {
    #[error(
        "the body is not JSON ({0}), and states no content type: set its type as `content_type` on the route"
    )]
    Untyped(String),
    #[error("the body is not JSON ({cause}), although its content type is {content_type}")]
    NotJson { content_type: String, cause: serde_json::Error },
    #[error("the body is not text in {0}")]
    NotText(&'static str),
    #[error("the content type {0:?} is not valid")]
    InvalidContentType(String),
    #[error("the encoding {0:?} is not supported")]
    UnknownEncoding(String),
    #[error("the body cannot be decompressed: {0}")]
    Decompress(std::io::Error),
    #[error("{TOO_LARGE}")]
    TooLarge,
    #[error("for the content type {0}, the content must be a string")]
    NotString(String),
    #[error("for the content type {0}, the content must be base64")]
    NotBase64(String),
    #[error("{0} is missing")]
    Missing(String),
    #[error("{0} is neither text nor a whole number")]
    NotLabel(String),
    #[error("{0} is not a time such as 2027-01-31T12:00:00Z")]
    NotTime(String),
    #[error(
        "the message would loop: it has passed {0} before, as its header hub-via says. To bridge an exchange both \
         ways, set `shared_exchange` and `shared` on its routes"
    )]
    Loop(String),
    #[error(
        "the Celery task has an eta, which a message with an ordering key cannot keep: use the route of the recipe \
         for Celery, without an ordering key"
    )]
    OrderedEta,
    #[error("a bridge takes no step of a saga: the broker's confirm does not mean that it is done")]
    SagaStep,
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// A short name for these texts together.
pub(crate) fn hash(parts: &[&str]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, json!(parts).to_string().as_bytes()))
}

fn is_reserved(name: &str) -> bool {
    is_broker_header(name)
        || (name != loops::VIA && RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
}
