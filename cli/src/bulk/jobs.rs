//! `dead-letters jobs` and `messages jobs`: list jobs; show, follow or stop one.

use hub_types::job::JobView;
use message_hub_client::{Call, Client};
use serde_json::json;

use super::status::stop_notice;
use super::{JobKind, follow};
use crate::output::{Column, Output, optional};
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

const LIST: &[Column<JobView>] = &[
    ("JOB", |job| job.id.to_string()),
    ("ACTION", |job| job.action.clone()),
    ("SERVICE", |job| optional(job.filter.service.as_ref())),
    ("STATUS", |job| job.status.clone()),
    ("MATCHED", |job| optional(job.matched)),
    ("DONE", |job| job.done.to_string()),
    ("SKIPPED", |job| job.skipped.to_string()),
    ("FAILED", |job| job.failed.to_string()),
    ("REMAINING", |job| optional(job.remaining)),
    ("STARTED", |job| job.started_at.to_string()),
    ("BY", |job| job.started_by.to_string()),
];

/// The lines of one job.
pub(super) const ITEM: &[Column<JobView>] = &[
    ("job", |job| job.id.to_string()),
    ("action", |job| job.action.clone()),
    ("filter", |job| json!(job.filter).to_string()),
    ("subscriber", |job| optional(job.subscriber.as_ref())),
    ("rate", |job| job.rate_per_second.to_string()),
    ("status", |job| job.status.clone()),
    ("waits for", |job| optional(job.waiting_for.as_ref())),
    ("matched", |job| optional(job.matched)),
    ("done", |job| job.done.to_string()),
    ("skipped", |job| job.skipped.to_string()),
    ("failed", |job| job.failed.to_string()),
    ("remaining", |job| optional(job.remaining)),
    ("started", |job| job.started_at.to_string()),
    ("by", |job| job.started_by.to_string()),
    ("reason", |job| optional(job.reason.as_ref())),
    ("stopped by", |job| optional(job.stopped_by.as_ref())),
    ("ended", |job| optional(job.ended_at)),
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
            note(&stop_notice(&response.json()?, kind));
            Ok(())
        } else {
            output.item(&response.body, ITEM)
        }
    }
}
