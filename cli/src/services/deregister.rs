//! `services deregister`: removes a service, or one instance of it. Asks before a whole service goes.

use hub_core::id::InstanceId;
use message_hub_client::{Call, segment};

use super::{Name, service_path};
use crate::{Failure, output};

/// Remove a service, or one instance of it.
#[derive(Debug, clap::Args)]
pub(super) struct Deregister {
    #[command(flatten)]
    service: Name,
    /// Only this instance.
    #[arg(long, value_name = "ID", conflicts_with = "drain")]
    instance: Option<InstanceId>,
    /// Wait until its backlog is delivered.
    #[arg(long)]
    drain: bool,
    /// Remove a whole service without a question.
    #[arg(long, short = 'y')]
    yes: bool,
}

impl Deregister {
    pub(super) fn call(&self) -> Call {
        let name = &self.service.name;
        match &self.instance {
            Some(instance) => {
                Call::delete(service_path(name, &format!("/instances/{}", segment(instance.as_str()))))
            }
            None if self.drain => Call::delete(service_path(name, "?drain=true")).long(),
            None => Call::delete(service_path(name, "")),
        }
    }

    /// Asks the person at the terminal before a whole service is removed. Scripts are not asked.
    pub(super) fn confirm(&self) -> Result<(), Failure> {
        if self.instance.is_some() || self.yes || !output::can_prompt() {
            return Ok(());
        }
        let name = &self.service.name;
        output::note(&format!(
            "this removes {name} with all its instances, its settings and its signing secret. To remove one instance: message-hub \
             services deregister {name} --instance ID"
        ));
        if output::confirm(&format!("Remove {name}?"))? {
            return Ok(());
        }
        Err(output::report_declined())
    }

    /// What was removed.
    pub(super) fn summary(&self) -> String {
        let name = &self.service.name;
        match &self.instance {
            Some(instance) => format!("removed instance {instance} of {name}"),
            None => format!("removed {name}. Messages that are still open wait until it registers again"),
        }
    }
}
