//! Exit codes, and which failure leads to which code.

use std::process::ExitCode;

use hub_devtools::token::TokenError;
use hub_node::error::CodedError;
use message_hub_client as client;

/// The exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Done.
    Ok = 0,
    /// Tried and failed.
    Failed = 1,
    /// The command line or a setting is wrong.
    Usage = 2,
    /// The hub refused; nothing was done.
    Refused = 3,
    /// It may have been done or not.
    Unknown = 4,
    /// No node answered.
    Unreachable = 5,
    /// Only a part of it was done.
    Partial = 6,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A call to the hub failed.
    #[error(transparent)]
    Client(#[from] client::Error),
    /// The same, for a command with --idempotency-key, which can be repeated safely with the same key.
    #[error(transparent)]
    Idempotent(client::Error),
    /// The same, for a command that names no node, and so is about the one at the first address. No other
    /// node can answer for it.
    #[error(transparent)]
    DefaultNode(client::Error),
    /// The arguments do not fit together.
    #[error("{0}")]
    Usage(String),
    /// A local step failed.
    #[error("{0:#}")]
    Failed(anyhow::Error),
    /// A node did not start, or could not go on.
    #[error(transparent)]
    Node(#[from] CodedError),
    /// Everything has been printed; only the exit code remains.
    #[error("failed")]
    Reported(Exit),
}

impl From<TokenError> for Failure {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::ShortKey { .. } => Self::Usage(error.to_string()),
            TokenError::Signing(_) | TokenError::Randomness(_) => Self::failed(error),
        }
    }
}

impl From<hub_daemon::Error> for Failure {
    fn from(error: hub_daemon::Error) -> Self {
        match error {
            hub_daemon::Error::Client(error) => Self::Client(error),
            hub_daemon::Error::Metrics(error) => Self::failed(error),
            hub_daemon::Error::Listen { address, source } => {
                Self::Failed(anyhow::Error::new(source).context(format!("--listen {address}")))
            }
        }
    }
}

impl Failure {
    /// From any error of a local step.
    pub(crate) fn failed(error: impl Into<anyhow::Error>) -> Self {
        Self::Failed(error.into())
    }

    /// The exit code that goes with it.
    #[must_use]
    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Client(error) | Self::Idempotent(error) | Self::DefaultNode(error) => {
                client_exit_code(error)
            }
            Self::Usage(_) => Exit::Usage,
            Self::Failed(_) => Exit::Failed,
            Self::Node(error) => node_exit_code(error),
            Self::Reported(exit) => *exit,
        }
    }
}

fn node_exit_code(error: &CodedError) -> Exit {
    match error.exit_code() {
        2 => Exit::Usage,
        3 => Exit::Refused,
        _ => Exit::Failed,
    }
}

fn client_exit_code(error: &client::Error) -> Exit {
    match error {
        client::Error::Address { .. }
        | client::Error::Token(_)
        | client::Error::Request { .. }
        | client::Error::Tls(_) => Exit::Usage,
        // A 500 is a fault, not a refusal; 502 to 504 without "unknown" say that nothing was done.
        client::Error::Refused(problem) if problem.status == 500 => Exit::Failed,
        client::Error::Refused(_) => Exit::Refused,
        client::Error::Unknown { .. } => Exit::Unknown,
        client::Error::Unreachable { .. } => Exit::Unreachable,
        client::Error::Answer { .. } | client::Error::Randomness(_) => Exit::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use message_hub_client::{Error, Problem};

    fn refused(status: u16) -> Failure {
        Failure::Client(Error::Refused(Box::new(Problem { status, ..Problem::default() })))
    }

    #[test]
    fn each_failure_has_its_code() {
        let unknown = Error::Unknown { last: String::new(), key: String::new() };
        let unreachable = Error::Unreachable { last: String::new(), tried: 1 };
        assert_eq!(refused(404).exit(), Exit::Refused);
        assert_eq!(refused(503).exit(), Exit::Refused);
        assert_eq!(refused(500).exit(), Exit::Failed);
        assert_eq!(Failure::Client(unknown).exit(), Exit::Unknown);
        assert_eq!(Failure::Client(unreachable).exit(), Exit::Unreachable);
        assert_eq!(Failure::Usage(String::new()).exit(), Exit::Usage);
        assert_eq!(Failure::failed(anyhow::anyhow!("x")).exit(), Exit::Failed);
        assert_eq!(Failure::Reported(Exit::Refused).exit(), Exit::Refused);
    }
}
