//! `services pause` and `services resume`, with a reason for the record.

use message_hub_client::{Call, segment};

use super::{BASE, Name};

/// Which service, and why.
#[derive(Debug, clap::Args)]
pub(super) struct PauseArgs {
    #[command(flatten)]
    service: Name,
    /// Why, for the record.
    #[arg(long)]
    reason: Option<String>,
}

impl PauseArgs {
    /// The call that does this to the service.
    pub(super) fn call(&self, what: &str) -> Call {
        let path = format!("{BASE}/{}/{what}", segment(self.service.name.as_str()));
        Call::put(path).reason(self.reason.clone())
    }

    /// What holds after a pause, and how to end it.
    pub(super) fn paused_notice(&self) -> String {
        let name = &self.service.name;
        format!(
            "{name} gets no deliveries, and its messages wait. To end this: message-hub services resume {name}"
        )
    }

    /// What holds after the end of a pause, and where to look if it does not help.
    pub(super) fn resumed_notice(&self) -> String {
        let name = &self.service.name;
        format!("{name} gets deliveries again. If its messages still wait, see why: message-hub overview")
    }
}
