//! What can go wrong with the broker.

use lapin::ErrorKind;
use lapin::protocol::{AMQPErrorKind, AMQPHardError, AMQPSoftError};

/// A failure of the broker, or a refusal.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The URL is not a broker's. It may contain a password, so it is not repeated.
    #[error("the URL of the broker is not valid: {0}")]
    Url(String),
    /// No server answers at this address.
    #[error("the broker cannot be reached")]
    Unreachable(#[source] lapin::Error),
    /// The broker does not accept the user or the password.
    #[error("the broker refuses the user or the password")]
    Credentials(#[source] lapin::Error),
    /// The virtual host does not exist, or the user has no right to it.
    #[error("the broker refuses the virtual host")]
    VirtualHost(#[source] lapin::Error),
    /// The user lacks a permission.
    #[error("the broker does not permit to {during} {queue}")]
    Permission {
        during: &'static str,
        queue: String,
        /// The broker's answer.
        #[source]
        source: lapin::Error,
    },
    /// The queue exists, but with different arguments from those that the hub needs.
    #[error("queue {queue} exists with other arguments")]
    Arguments {
        queue: String,
        /// The broker's answer.
        #[source]
        source: lapin::Error,
    },
    /// The queue exists but accepts nothing: most of the nodes that hold it are unavailable.
    #[error("queue {queue} does not answer: too many of the broker's nodes that hold it are unavailable")]
    QueueUnavailable { queue: String },
    /// The virtual host, the user or the node has reached its limit of queues, channels or connections.
    #[error("a limit of the broker is reached")]
    Limit(#[source] lapin::Error),
    /// No answer in time.
    #[error("the broker did not answer in time: could not {0}")]
    Timeout(&'static str),
    /// Anything else.
    #[error("the broker failed to {during}")]
    Broker {
        during: &'static str,
        #[source]
        source: lapin::Error,
    },
}

impl Error {
    /// Whether an operator must change something first, so that waiting does not help.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        match self {
            Self::Url(_)
            | Self::Credentials(_)
            | Self::VirtualHost(_)
            | Self::Permission { .. }
            | Self::Arguments { .. } => true,
            Self::Unreachable(_)
            | Self::QueueUnavailable { .. }
            | Self::Limit(_)
            | Self::Timeout(_)
            | Self::Broker { .. } => false,
        }
    }

    /// Whether the error concerns a single queue, which cannot be used until an operator changes something.
    /// Other queues still work.
    pub(super) const fn is_queue_error(&self) -> bool {
        self.is_permanent() || matches!(self, Self::Limit(_) | Self::QueueUnavailable { .. })
    }

    pub(super) fn connecting(source: lapin::Error) -> Self {
        if is_limit(&source) {
            return Self::Limit(source);
        }
        match protocol_error(&source) {
            Some(AMQPErrorKind::Soft(AMQPSoftError::ACCESSREFUSED)) => Self::Credentials(source),
            Some(AMQPErrorKind::Hard(AMQPHardError::NOTALLOWED | AMQPHardError::INVALIDPATH)) => {
                Self::VirtualHost(source)
            }
            _ => Self::Unreachable(source),
        }
    }

    pub(super) fn during(during: &'static str) -> impl FnOnce(lapin::Error) -> Self {
        move |source| {
            if is_limit(&source) { Self::Limit(source) } else { Self::Broker { during, source } }
        }
    }

    /// Classifies an error that concerns one queue.
    pub(super) fn with_queue(during: &'static str, queue: &str, source: lapin::Error) -> Self {
        if is_limit(&source) {
            return Self::Limit(source);
        }
        let queue = queue.to_owned();
        match protocol_error(&source) {
            Some(AMQPErrorKind::Soft(AMQPSoftError::PRECONDITIONFAILED)) => Self::Arguments { queue, source },
            Some(AMQPErrorKind::Soft(AMQPSoftError::ACCESSREFUSED)) => {
                Self::Permission { during, queue, source }
            }
            _ => Self::Broker { during, source },
        }
    }

    /// Whether the error ended only a channel, not the connection.
    pub fn is_channel_error(&self) -> bool {
        matches!(self, Self::Broker { source, .. } if source.is_amqp_soft_error())
    }

    /// The broker's text, if it has refused a request for its arguments or for a missing permission.
    pub(super) fn refusal_text(&self) -> Option<&str> {
        let Self::Broker { source, .. } = self else { return None };
        let ErrorKind::ProtocolError(error) = source.kind() else { return None };
        matches!(
            error.kind(),
            AMQPErrorKind::Soft(AMQPSoftError::PRECONDITIONFAILED | AMQPSoftError::ACCESSREFUSED)
        )
        .then(|| error.get_message().as_str())
    }

    /// Whether the broker has closed the connection for a fault of its own.
    pub fn is_internal_error(&self) -> bool {
        let Self::Broker { source, .. } = self else { return false };
        matches!(protocol_error(source), Some(AMQPErrorKind::Hard(AMQPHardError::INTERNALERROR)))
    }

    /// Whether the connection has as many channels as the broker allows.
    pub(super) fn is_out_of_channels(&self) -> bool {
        matches!(self, Self::Limit(source) if matches!(source.kind(), ErrorKind::ChannelsLimitReached))
    }

    /// Whether the queue does not exist.
    pub(super) fn is_missing_queue(&self) -> bool {
        let Self::Broker { source, .. } = self else { return false };
        matches!(protocol_error(source), Some(AMQPErrorKind::Soft(AMQPSoftError::NOTFOUND)))
    }

    /// Whether the client library could not read a frame.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Self::Broker { source, .. } if matches!(source.kind(), ErrorKind::ParsingError(_)))
    }

    /// Whether another connection has declared the queue as exclusive.
    pub(super) fn is_locked_queue(&self) -> bool {
        let Self::Broker { source, .. } = self else { return false };
        matches!(protocol_error(source), Some(AMQPErrorKind::Soft(AMQPSoftError::RESOURCELOCKED)))
    }
}

fn protocol_error(error: &lapin::Error) -> Option<AMQPErrorKind> {
    match error.kind() {
        ErrorKind::ProtocolError(error) => Some(error.kind().clone()),
        _ => None,
    }
}

/// The broker has codes for missing permissions but none for limits, so only the text distinguishes them.
fn is_limit(error: &lapin::Error) -> bool {
    match error.kind() {
        ErrorKind::ChannelsLimitReached => true,
        ErrorKind::ProtocolError(error) => {
            let words = error.get_message().as_str();
            words.contains("limit") && words.contains("is reached")
        }
        _ => false,
    }
}

/// The error and all its causes, in one line.
pub(super) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut behind = error.source();
    while let Some(source) = behind {
        text.push_str(": ");
        text.push_str(&source.to_string());
        behind = source.source();
    }
    text
}
