//! What the relay and the bridge share. Both are clients of the hub and of another server, and run until they
//! are stopped.

mod health;
mod probes;
mod reporter;
mod token;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

pub use health::Health;
use hub_types::id::ServiceName;
use message_hub_client::Client;
pub use probes::Probes;
pub use reporter::{Refusals, Reporter};
pub use token::{OnRefusedToken, is_token_refusal};

/// How long the last work may take after a signal. If it is cut off, the next process repeats it.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a message that fits into no request is refused. Only the hub knows its own limit, which is lower.
pub const TOO_LARGE: &str = "the message is too large: the hub takes content of up to 1 MiB, or \
    `messages.max_content_bytes`, which is at most 3 MiB";

/// Writes a line for the operator.
pub type Log = fn(&str);

pub struct Options {
    pub client: Client,
    /// Whether the client reads its token from a file, in which it can be renewed.
    pub has_token_file: bool,
    /// The sender of the messages; the service of the token if `None`.
    pub sender: Option<ServiceName>,
    /// Where to serve the probes and the metrics.
    pub listen: Option<SocketAddr>,
    pub log: Log,
}

/// Why a relay or a bridge ends before it is stopped. It retries after every other failure.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Such as a token that is refused for good.
    #[error(transparent)]
    Client(#[from] message_hub_client::Error),
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: io::Error },
}
