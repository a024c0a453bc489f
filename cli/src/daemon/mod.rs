//! What `relay` and `bridge` share. Both are clients of the hub and of another server, and run until they are
//! stopped.

mod health;
mod probes;
mod reporter;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

pub(crate) use health::Health;
use hub_core::parse;
use hub_storage::ServerUrl;
use message_hub_client::Error;
pub(crate) use probes::Probes;
pub(crate) use reporter::{Refusals, Reporter};
use secrecy::{ExposeSecret as _, SecretString};

use crate::args::ClientArgs;
use crate::{Failure, arg_parsers};

/// How long the last work may take after a signal. If it is cut off, the next process repeats it.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// What to do when the hub refuses its token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnRefusedToken {
    /// Only a restart reads a new token.
    Exit,
    /// A token file that has worked once will be renewed.
    ExitAtStart,
    /// The probes show the failure. A sidecar that exits would take its application's pod out of service.
    Retry,
}

impl OnRefusedToken {
    pub(crate) fn choose(listen: Option<SocketAddr>, client: &ClientArgs) -> Result<Self, Failure> {
        Ok(match (listen, client.token_file()?) {
            (Some(_), _) => Self::Retry,
            (None, Some(_)) => Self::ExitAtStart,
            (None, None) => Self::Exit,
        })
    }

    pub(crate) fn after_success(self) -> Self {
        if self == Self::ExitAtStart { Self::Retry } else { self }
    }
}

pub(crate) fn is_token_refusal(error: &Error) -> bool {
    match error.problem() {
        // A proxy's response has no code.
        Some(problem) => matches!(problem.status, 401 | 403) && !problem.code.is_empty(),
        None => matches!(error, Error::Token(_)),
    }
}

/// The URL from `OPTION-file`, or else from `OPTION`, with the name of the one that gave it.
pub(crate) fn server_url(
    option: &str,
    url: Option<&SecretString>,
    file: Option<&Path>,
) -> Result<(String, ServerUrl), Failure> {
    let file = arg_parsers::optional_path(file)?;
    let (option, url) = match &file {
        Some(path) => (format!("{option}-file"), arg_parsers::read_text(path)?.into()),
        None => (option.to_owned(), url.cloned().unwrap_or_default()),
    };
    Ok((option, ServerUrl::new(parse::value(url.expose_secret()).into(), file)))
}
