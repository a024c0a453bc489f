//! The work that depends on a service or a topic that is about to be removed.

use hub_types::service::BacklogView;
use message_hub_client::{Call, Client, Error};

use crate::output;

pub(crate) async fn read_backlog(client: &Client, name: &str) -> Result<BacklogView, Error> {
    client.send(Call::get(format!("/api/v1/services/{name}/backlog"))).await?.json()
}

/// Names the schedules that would go on sending there.
pub(crate) async fn warn_of_schedules(client: &Client, name: &str) {
    // The token may be allowed to remove the name, but not to read its backlog.
    let Ok(backlog) = read_backlog(&client.clone().once(), name).await else { return };

    for schedule in backlog.schedules {
        output::note(&format!(
            "warning: the schedule {schedule} sends to {name}, and stays. To stop it: message-hub schedules delete {schedule}"
        ));
    }
}
