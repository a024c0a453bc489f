//! The work that depends on a service or a topic that is about to be removed.

use message_hub_client::{Call, Client, Error};
use serde::Deserialize;

use crate::output;

/// A part of its backlog. Version 0.3 names only the depth.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NameUse {
    pub(crate) depth: usize,
    pub(crate) open_sagas: usize,
    schedules: Vec<String>,
}

impl NameUse {
    pub(crate) async fn read(client: &Client, name: &str) -> Result<Self, Error> {
        client.send(Call::get(format!("/api/v1/services/{name}/backlog"))).await?.json()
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
