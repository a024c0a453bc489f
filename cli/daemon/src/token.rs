//! What a relay or a bridge does when the hub refuses its token.

use message_hub_client::Error;

use crate::Options;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnRefusedToken {
    /// Only a restart reads a new token.
    Exit,
    /// A token file that has worked once will be renewed.
    ExitAtStart,
    /// The probes show the failure. A sidecar that exits would take its application's pod out of service.
    Retry,
}

impl OnRefusedToken {
    pub fn choose(options: &Options) -> Self {
        match (options.listen, options.has_token_file) {
            (Some(_), _) => Self::Retry,
            (None, true) => Self::ExitAtStart,
            (None, false) => Self::Exit,
        }
    }

    pub fn after_success(self) -> Self {
        if self == Self::ExitAtStart { Self::Retry } else { self }
    }
}

pub fn is_token_refusal(error: &Error) -> bool {
    match error.problem() {
        // A proxy's response has no code.
        Some(problem) => matches!(problem.status, 401 | 403) && !problem.code.is_empty(),
        None => matches!(error, Error::Token(_)),
    }
}
