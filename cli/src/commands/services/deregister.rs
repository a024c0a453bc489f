//! `services deregister`: removes a service, or one instance of it. Asks before a whole service goes.

use hub_core::id::InstanceId;
use message_hub_client::{Call, Client, push_query, segment};

use super::{Name, service_path};
use crate::{Failure, name_use, output};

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
    /// Remove it even if open transactions or sagas need it.
    #[arg(long, conflicts_with = "instance")]
    force: bool,
    /// Remove a whole service without a question.
    #[arg(long, short = 'y')]
    yes: bool,
}

impl Deregister {
    pub(super) fn call(&self) -> Call {
        let name = &self.service.name;
        if let Some(instance) = &self.instance {
            return Call::delete(service_path(name, &format!("/instances/{}", segment(instance.as_str()))));
        }

        let mut path = service_path(name, if self.drain { "?drain=true" } else { "" });
        if self.force {
            push_query(&mut path, "force", "true");
        }
        if self.drain { Call::delete(path).long() } else { Call::delete(path) }
    }

    /// Warns and asks the person at the terminal before a whole service is removed. Scripts are not asked.
    pub(super) async fn confirm(&self, client: &Client) -> Result<(), Failure> {
        if self.instance.is_some() {
            return Ok(());
        }

        let name = &self.service.name;
        name_use::warn_of_schedules(client, name.as_str()).await;
        if self.yes || !output::can_prompt() {
            return Ok(());
        }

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
