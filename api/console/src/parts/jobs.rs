//! How far a job has got.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::job::JobView;
use hub_types::topic::BackfillView;

use crate::html::{Badge, badge};
use crate::{text, time};

pub(crate) fn status(status: &str) -> Badge {
    let tone = match status {
        "running" => "busy",
        "waiting" | "stopping" => "warn",
        "finished" => "good",
        _ => "",
    };
    badge(text::words(status), tone)
}

#[derive(Template)]
#[template(path = "parts/progress.html")]
pub(crate) struct Progress {
    /// `None` while the job still counts.
    matched: Option<u64>,
    done: u64,
    skipped: u64,
    failed: u64,
    failed_label: &'static str,
}

impl HtmlSafe for Progress {}

impl Progress {
    fn max(&self) -> u64 {
        self.matched.unwrap_or_default().max(1)
    }

    fn value(&self) -> Option<u64> {
        self.matched.map(|matched| if matched == 0 { 1 } else { self.done + self.skipped + self.failed })
    }
}

pub(crate) const fn progress(job: &JobView) -> Progress {
    let JobView { matched, done, skipped, failed, .. } = *job;
    Progress { matched, done, skipped, failed, failed_label: "failed" }
}

/// How far a subscriber has got with the publications of the past.
#[derive(Template)]
#[template(path = "parts/backfill.html")]
pub(crate) struct Backfill<'a> {
    job: &'a BackfillView,
    progress: Progress,
}

impl HtmlSafe for Backfill<'_> {}

pub(crate) const fn backfill(job: &BackfillView) -> Backfill<'_> {
    let BackfillView { matched, done, skipped, failed, .. } = *job;
    let failed_label = "missed: deleted, or excluded by a filter or rule";
    Backfill { job, progress: Progress { matched, done, skipped, failed, failed_label } }
}
