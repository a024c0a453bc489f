//! The work that depends on a service or a topic that is about to be removed.

use message_hub_client::{Call, Client, Error};
use serde::Deserialize;

use crate::output;

/// A part of its backlog.
#[derive(Deserialize)]
pub(crate) struct NameUse {
    pub(crate) depth: usize,
    pub(crate) open_sagas: usize,
    dead_letters: usize,
    schedules: Vec<String>,
}

impl NameUse {
    pub(crate) async fn read(client: &Client, name: &str) -> Result<Self, Error> {
        client.send(Call::get(format!("/api/v1/services/{name}/backlog"))).await?.json()
    }

    /// Whether messages, dead letters or sagas wait for the name.
    pub(crate) const fn has_work(&self) -> bool {
        self.depth > 0 || self.dead_letters > 0 || self.open_sagas > 0
    }
}

/// Names the schedules that would go on sending there.
pub(crate) async fn warn_of_schedules(client: &Client, name: &str) {
    // The token may be allowed to remove the name, but not to read its backlog.
    let Ok(found) = NameUse::read(&client.clone().once(), name).await else { return };

    for schedule in found.schedules {
        output::note(&format!(
            "warning: the schedule {schedule} sends to {name}, and stays. To stop it: message-hub schedules delete {schedule}"
        ));
    }
}
