//! `topics subscribe --since`: its options, its preview, and the progress of its job.

use std::time::Duration;

use hub_core::time::Timestamp;
use hub_types::topic::{BackfillPreview, BackfillView, SubscriptionPatch, SubscriptionView, TopicView};
use indicatif::ProgressBar;
use message_hub_client::{Call, Client};

use super::SubscriptionName;
use crate::watch::is_transient;
use crate::{Exit, Failure, bulk, output, time_args};

/// How often the job is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const AT_THE_END: &str =
    "the subscription exists, so what it lacks arrives at the end of each ordering key, after newer messages";

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// Also deliver the stored publications since then that the service has not had: a duration such as 24h,
    /// or a time (RFC 3339).
    #[arg(long, value_name = "DURATION|TIME", value_parser = parse_since)]
    since: Option<Timestamp>,
    /// Most of those publications a second [default: 1000].
    #[arg(long, value_name = "N", requires = "since", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: Option<u32>,
    /// Only count them, and change nothing.
    #[arg(long, requires = "since")]
    dry_run: bool,
}

impl Args {
    pub(super) fn add_to(&self, filters: SubscriptionPatch) -> SubscriptionPatch {
        SubscriptionPatch {
            since: self.since,
            rate_per_second: self.rate,
            dry_run: self.dry_run.then_some(true),
            ..filters
        }
    }
}

fn parse_since(text: &str) -> Result<Timestamp, String> {
    if text.contains(['-', ':']) {
        return time_args::parse_timestamp(text.trim());
    }
    Ok(time_args::now().minus(time_args::parse_duration(text)?).max(Timestamp::EPOCH))
}

/// Says what the backfill of a new or repeated subscription does, and follows it. Ctrl-C only stops showing
/// it: the job belongs to the subscription, and a stop would leave a gap for good.
pub(super) async fn report(
    client: &Client,
    name: &SubscriptionName,
    subscription: SubscriptionView,
    is_new: bool,
) -> Result<(), Failure> {
    if let Some(since) = subscription.history_since {
        output::note(&format!(
            "the stored history begins at {since}; if the topic had earlier publications, they are deleted"
        ));
    }
    if let Some(preview) = &subscription.preview {
        describe_preview(preview).iter().for_each(|line| output::note(line));
        if preview.matched == 0 && !preview.is_repeat {
            output::note(&dead_letter_hint(name));
        }
    }
    let Some(backfill) = subscription.backfill else { return Ok(()) };

    let job = backfill.job;
    if has_ended(&backfill) && !is_new {
        output::note(&format!(
            "nothing starts, because the last backfill reaches as far back: {}",
            summary(&backfill)
        ));
        output::note("to start another one, give an earlier --since");
        return require_complete(&backfill);
    }
    if !backfill.holds_new_copies && !is_new {
        output::note(AT_THE_END);
    }

    output::note(&format!("following job {job}"));
    let bar = bulk::progress_bar()?;
    let ended = tokio::select! {
        ended = poll_until_ended(client, name, backfill, &bar) => Some(ended?),
        interrupted = tokio::signal::ctrl_c() => interrupted.map(|()| None).map_err(Failure::failed)?,
    };
    bar.finish_and_clear();

    let Some(backfill) = ended else {
        output::note(&format!(
            "job {job} goes on. To stop it, which leaves a gap: message-hub messages jobs {job} --stop"
        ));
        return Err(Failure::Reported(Exit::Unknown));
    };
    output::note(&summary(&backfill));
    if backfill.matched == Some(0) {
        output::note(&dead_letter_hint(name));
    }
    if let Some(since) = subscription.history_since {
        output::note(&format!(
            "{} is subscribed, but may lack publications from before {since}",
            name.service
        ));
        return Err(Failure::Reported(Exit::Partial));
    }
    require_complete(&backfill)
}

fn dead_letter_hint(name: &SubscriptionName) -> String {
    format!(
        "a copy that became a dead letter is not made again: message-hub dead-letters groups --service {}",
        name.service
    )
}

fn require_complete(backfill: &BackfillView) -> Result<(), Failure> {
    if backfill.status == "finished" && backfill.failed == 0 {
        Ok(())
    } else {
        Err(Failure::Reported(Exit::Partial))
    }
}

/// Reads the topic, because the right to start a backfill does not include reading jobs.
async fn poll_until_ended(
    client: &Client,
    name: &SubscriptionName,
    mut backfill: BackfillView,
    bar: &ProgressBar,
) -> Result<BackfillView, Failure> {
    while !has_ended(&backfill) {
        bar.set_length(backfill.matched.unwrap_or_default());
        bar.set_position(backfill.done + backfill.skipped + backfill.failed);
        bar.set_message(match backfill.matched {
            None => "counting".to_owned(),
            Some(_) if backfill.status == "waiting" => {
                format!("waits until the backlog of {} has room", name.service)
            }
            Some(_) => String::new(),
        });
        tokio::time::sleep(POLL_INTERVAL).await;

        let topic: TopicView = match client.send(Call::get(name.topic.path())).await {
            Err(error) if is_transient(&error) => continue,
            response => response?.json()?,
        };
        let own = topic
            .subscriptions
            .into_iter()
            .find(|subscription| subscription.service == name.service.as_str());
        backfill = own
            .and_then(|own| own.backfill)
            .ok_or_else(|| Failure::failed(anyhow::anyhow!("the subscription has ended")))?;
    }
    Ok(backfill)
}

fn has_ended(backfill: &BackfillView) -> bool {
    matches!(backfill.status.as_str(), "finished" | "stopped")
}

fn publications(count: u64) -> String {
    format!("{count} publication{}", if count == 1 { "" } else { "s" })
}

fn describe_preview(preview: &BackfillPreview) -> Vec<String> {
    if preview.is_repeat {
        return vec!["nothing would start: the last backfill reaches as far back".to_owned()];
    }

    let least = if preview.more { "at least " } else { "" };
    let mut lines = vec![format!("would copy {least}{}", publications(preview.matched))];
    if preview.skipped > 0 {
        lines.push(format!("would skip {}: expired or erased", publications(preview.skipped)));
    }

    let order = if preview.in_order {
        "in each ordering key, these arrive in order and before new publications; but after what the service has had under an \
         earlier subscription"
    } else {
        AT_THE_END
    };
    lines.push(order.to_owned());
    lines
}

fn summary(backfill: &BackfillView) -> String {
    let BackfillView { job, since, status, done, skipped, failed, .. } = backfill;
    let mut text = format!("job {job} is {status}: it has copied {} since {since}", publications(*done));

    if *skipped > 0 {
        text.push_str(&format!(", and skipped {skipped} (expired or erased)"));
    }
    if *failed > 0 {
        text.push_str(&format!(
            "; it has missed {failed}, which retention has deleted or a new filter or an access rule excludes"
        ));
    }
    text
}

/// A line about the backfill of a subscription, unless that has ended well.
pub(super) fn describe(subscription: &SubscriptionView) -> Option<String> {
    let backfill = subscription.backfill.as_ref()?;
    if backfill.status == "finished" && backfill.failed == 0 && !backfill.holds_new_copies {
        return None;
    }

    let held =
        if backfill.holds_new_copies { "; new publications with an ordering key wait for it" } else { "" };
    Some(format!("backfill of {}: {}{held}", subscription.service, summary(backfill)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_duration_or_a_time() {
        let day = time_args::now().since(parse_since("24h").unwrap()).as_secs();

        assert_eq!(day / 60, 24 * 60);
        assert_eq!(parse_since("2026-11-23T09:00:00Z"), time_args::parse_timestamp("2026-11-23T09:00:00Z"));
        assert!(parse_since("2026-11-23").unwrap_err().contains("has no time zone"));
    }
}
