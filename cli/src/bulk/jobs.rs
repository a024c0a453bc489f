//! `dead-letters jobs` and `messages jobs`: list jobs; show, follow or stop one.

use message_hub_client::{Call, Client};

use super::JobKind;
use super::follow::{self, Job};
use crate::output::{Column, Output};
use crate::{Failure, note};

/// Show the jobs that run and the last ones that ended, or one of them.
#[derive(Debug, clap::Args)]
pub(crate) struct Jobs {
    /// The job.
    id: Option<u64>,
    /// Show how far it is until it ends. Ctrl-C leaves it running.
    #[arg(long, requires = "id")]
    follow: bool,
    /// Stop it. It finishes the messages that it has begun, and leaves the rest unchanged.
    #[arg(long, requires = "id", conflicts_with = "follow")]
    stop: bool,
    /// Why, for the record.
    #[arg(long, requires = "stop")]
    reason: Option<String>,
}

const LIST: &[Column] = &[
    ("JOB", "/id"),
    ("ACTION", "/action"),
    ("SERVICE", "/filter/service"),
    ("STATUS", "/status"),
    ("MATCHED", "/matched"),
    ("DONE", "/done"),
    ("SKIPPED", "/skipped"),
    ("FAILED", "/failed"),
    ("REMAINING", "/remaining"),
    ("STARTED", "/started_at"),
    ("BY", "/started_by"),
];

/// The lines of one job.
pub(super) const ITEM: &[Column] = &[
    ("job", "/id"),
    ("action", "/action"),
    ("filter", "/filter"),
    ("subscriber", "/subscriber"),
    ("rate", "/rate_per_second"),
    ("status", "/status"),
    ("waits for", "/waiting_for"),
    ("matched", "/matched"),
    ("done", "/done"),
    ("skipped", "/skipped"),
    ("failed", "/failed"),
    ("remaining", "/remaining"),
    ("started", "/started_at"),
    ("by", "/started_by"),
    ("reason", "/reason"),
    ("stopped by", "/stopped_by"),
    ("ended", "/ended_at"),
];

impl Jobs {
    pub(crate) async fn run(self, client: &Client, output: Output, kind: JobKind) -> Result<(), Failure> {
        let Some(id) = self.id else {
            return output.page(&client.send(Call::get(kind.path())).await?.body, LIST);
        };
        let path = format!("{}/{id}", kind.path());
        let call = if self.stop { Call::delete(path).reason(self.reason) } else { Call::get(path) };
        let response = client.send(call).await?;
        if self.follow {
            follow::follow(client, output, kind, response).await
        } else if self.stop && output.is_table() {
            note(&response.json::<Job>()?.stop_notice(kind));
            Ok(())
        } else {
            output.item(&response.body, ITEM)
        }
    }
}
