//! Bulk jobs: counts the messages that match, asks whether to begin, starts the job, and shows its progress.

mod choice;
mod follow;
mod jobs;

pub(crate) use choice::{Asked, Choice, JobOptions};
pub(crate) use jobs::Jobs;

use std::io::IsTerminal as _;

use hub_core::delivery::DeadReason;
use message_hub_client::{Call, Client};
use serde::Deserialize;
use serde_json::Value;

use crate::output::{self, Column, one_line};
use crate::{Exit, Failure, Output, unregistered};

/// The messages that a job is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum About {
    /// Dead letters.
    Letters,
    /// Other messages.
    Messages,
}

impl About {
    /// The path of its jobs.
    const fn path(self) -> &'static str {
        match self {
            Self::Letters => "/api/v1/dead-letters/jobs",
            Self::Messages => "/api/v1/messages/jobs",
        }
    }

    /// The command that shows its jobs.
    const fn command(self) -> &'static str {
        match self {
            Self::Letters => "message-hub dead-letters jobs",
            Self::Messages => "message-hub messages jobs",
        }
    }

    /// The filters by time: at or after, and before.
    const fn times(self) -> [&'static str; 2] {
        match self {
            Self::Letters => ["died_after", "died_before"],
            Self::Messages => ["created_after", "created_before"],
        }
    }

    /// For example `5 messages`.
    fn count(self, number: u64, more: bool) -> String {
        let (one, many) = match self {
            Self::Letters => ("dead letter", "dead letters"),
            Self::Messages => ("message", "messages"),
        };
        let least = if more { "more than " } else { "" };
        format!("{least}{number} {}", if number == 1 && !more { one } else { many })
    }
}

/// The answer to a dry run.
#[derive(Deserialize)]
struct Preview {
    matched: u64,
    more: bool,
    newest: Vec<Value>,
}

impl Preview {
    /// How many there are, and a verb in the right number: `1 message matches`, `5 messages match`.
    fn told(&self, about: About, [one, many]: [&str; 2]) -> String {
        let verb = if self.matched == 1 && !self.more { one } else { many };
        format!("{} {verb}", about.count(self.matched, self.more))
    }
}

const NEWEST: &[Column] = &[
    ("ID", "/id"),
    ("FROM", "/sender_service"),
    ("TO", "/target_service"),
    ("TYPE", "/message_type"),
    ("STATUS", "/status"),
    ("CREATED", "/created_at"),
    ("ERROR", "/error_message"),
];

/// Runs a job on all matching messages, after confirmation.
pub(crate) async fn run(
    client: &Client,
    output: Output,
    about: About,
    asked: Asked<'_>,
) -> Result<(), Failure> {
    let order = |dry_run| Call::post(about.path()).json(asked.body(about, dry_run).to_string());
    let answer = client.send(order(true)).await?;
    let preview: Preview = answer.json()?;
    let matches_none = preview.matched == 0 && !preview.more;
    if let Some(service) = asked.choice.service.as_ref().filter(|_| matches_none) {
        unregistered::check(client, service).await;
    }
    if asked.options.dry_run {
        if !output.is_table() {
            return output.raw(&answer.body);
        }
        output::note(&preview.told(about, ["matches", "match"]));
        warn_of_refusals(client, about, &asked).await;
        return output.part(&answer.body, "/newest", NEWEST);
    }
    if matches_none {
        output::note("nothing matches, so there is nothing to do");
        return Ok(());
    }
    warn_of_refusals(client, about, &asked).await;
    if !asked.options.yes && !agrees(about, &asked, &preview)? {
        output::note("nothing was changed");
        return Err(Failure::Told(Exit::Refused));
    }
    let job = client.send(order(false)).await?;
    follow::follow(client, output, about, job).await
}

/// Says how many of the dead letters to replay were refused by their target, which would refuse the same content again.
async fn warn_of_refusals(client: &Client, about: About, asked: &Asked<'_>) {
    let rejected = DeadReason::Rejected.as_str();
    if asked.action != "replay" || asked.more.1.is_some_and(|reason| reason != rejected) {
        return;
    }
    let refused = Asked { more: ("reason", Some(rejected)), ..*asked };
    let call = Call::post(about.path()).json(refused.body(about, true).to_string());
    let Ok(preview) = client.send(call).await.and_then(|answer| answer.json::<Preview>()) else { return };
    let newest = preview.newest.first().and_then(|message| message.pointer("/id")?.as_str());
    if let Some(id) = newest {
        output::note(&format!(
            "warning: {} refused by the target. Unless the target has changed, it refuses the same content again. To see how to \
             correct it: message-hub messages get {id}",
            preview.told(about, ["was", "were"])
        ));
    }
}

/// Describes the job, and asks whether it may begin.
fn agrees(about: About, asked: &Asked<'_>, preview: &Preview) -> Result<bool, Failure> {
    let what = about.count(preview.matched, preview.more);
    let rate = asked.rate();
    output::note(&format!("{} {what}, at most {rate} a second. The newest:", asked.action));
    for message in &preview.newest {
        let text = |pointer| message.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let [id, to, kind, error] = ["/id", "/target_service", "/message_type", "/error_message"].map(text);
        output::note(&one_line(&format!("{id}  {to}  {kind}  {error}")));
    }
    if !std::io::stdin().is_terminal() {
        let cause = "there is no terminal to ask on: add --yes to skip the question";
        return Err(Failure::Usage(cause.to_owned()));
    }
    output::agrees("Begin?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_written_as_people_say_them() {
        assert_eq!(About::Letters.count(1, false), "1 dead letter");
        assert_eq!(About::Messages.count(0, false), "0 messages");
        assert_eq!(About::Letters.count(10_000, true), "more than 10000 dead letters");
        let told = |matched, more| {
            Preview { matched, more, newest: Vec::new() }.told(About::Letters, ["matches", "match"])
        };
        assert_eq!(told(1, false), "1 dead letter matches");
        assert_eq!(told(2, false), "2 dead letters match");
        assert_eq!(told(1, true), "more than 1 dead letters match");
    }
}
