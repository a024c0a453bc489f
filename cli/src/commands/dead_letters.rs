//! `dead-letters`: shows, replays and discards messages that could not be delivered.

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::error::code;
use hub_core::id::{MessageId, ServiceName};
use hub_types::dead_letter::{DeadLetterGroup, DeadLetterGroups, DeadLetterView};
use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::{Call, Client, JobAction, JobFilter, OutOfOrder, push_query};
use serde_json::Value;

use super::messages;
use crate::args::ClientArgs;
use crate::bulk::{self, FilterArgs, JobKind, JobOptions, JobRequest, Jobs};
use crate::output::{self, Column, optional};
use crate::pages::PageArgs;
use crate::{Exit, Failure, Output, completers, unregistered};

/// Show, replay or discard messages that could not be delivered.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List dead letters, newest first.
    List {
        /// Only those for this service.
        #[arg(long, visible_alias = "target", value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
        service: Option<ServiceName>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Count dead letters by service, type and cause.
    Groups {
        /// Only those for this service.
        #[arg(long, visible_alias = "target", value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
        service: Option<ServiceName>,
    },
    /// Show a dead letter and its attempts.
    Show {
        /// The message.
        #[arg(add = ArgValueCompleter::new(completers::dead_letters))]
        id: MessageId,
    },
    /// Send dead letters again, with the same ids.
    #[command(override_usage = "message-hub dead-letters replay [OPTIONS] <IDS>...
       message-hub dead-letters replay [OPTIONS] --service <SERVICE>
       message-hub dead-letters replay [OPTIONS] --all")]
    Replay {
        /// What to do with those that have an ordering key and are not strict, and so would arrive after
        /// newer messages: `send` them anyway, or `skip` them. Required if there are any.
        #[arg(long, value_name = "send|skip")]
        out_of_order: Option<OutOfOrder>,
        #[command(flatten)]
        selection: Box<Selection>,
    },
    /// Give dead letters up for good.
    #[command(override_usage = "message-hub dead-letters discard [OPTIONS] <IDS>...
       message-hub dead-letters discard [OPTIONS] --service <SERVICE>
       message-hub dead-letters discard [OPTIONS] --all")]
    Discard(Box<Selection>),
    /// Show the jobs that replay or discard many dead letters.
    Jobs(Jobs),
}

/// Some dead letters by their ids, or all that match.
#[derive(Debug, clap::Args)]
struct Selection {
    /// The messages.
    #[arg(
        required_unless_present_any = ["filter", "dead_reason", "all"],
        add = ArgValueCompleter::new(completers::dead_letters)
    )]
    ids: Vec<MessageId>,
    /// Why, for the record.
    #[arg(long)]
    reason: Option<String>,
    #[command(flatten)]
    choice: FilterArgs,
    /// Only dead letters with exactly this error; `none` for those without one.
    #[arg(long, group = "filter", value_name = "TEXT", allow_hyphen_values = true)]
    exact_error: Option<String>,
    /// Only dead letters for which the target gave this reason, or one of the pattern that `groups` shows;
    /// `none` for those without one.
    #[arg(long, group = "filter", value_name = "TEXT", allow_hyphen_values = true)]
    target_reason: Option<String>,
    /// Only those that were given up for this reason: gone, rejected, exhausted, too_old, no_target,
    /// backlog_full, access_denied.
    #[arg(long, value_name = "REASON", conflicts_with = "ids")]
    dead_reason: Option<String>,
    /// All dead letters.
    #[arg(long, conflicts_with_all = ["ids", "filter", "dead_reason"])]
    all: bool,
    #[command(flatten)]
    options: JobOptions,
}

impl Selection {
    /// Makes the call for each named message, or starts a job for all that match.
    async fn run(
        &self,
        client: &Client,
        output: Output,
        action: JobAction,
        out_of_order: Option<OutOfOrder>,
        call: impl Fn(MessageId) -> Call,
    ) -> Result<(), Failure> {
        if !self.ids.is_empty() {
            let call = |id| call(id).reason(self.reason.clone());
            return call_each(client, output, &self.ids, out_of_order, call).await;
        }

        let kind = JobKind::DeadLetters;
        let filter = JobFilter {
            reason: self.dead_reason.clone(),
            error: self.exact_error.clone(),
            target_reason: self.target_reason.clone(),
            ..self.choice.to_filter(kind)
        };
        let request = JobRequest {
            action,
            filter,
            out_of_order,
            options: &self.options,
            reason: self.reason.as_deref(),
        };
        bulk::run(client, output, kind, request).await
    }
}

const GROUPS: &[Column<DeadLetterGroup>] = &[
    ("COUNT", |group| group.count.to_string()),
    ("TO", |group| group.service.to_string()),
    ("TYPE", |group| group.message_type.to_string()),
    ("REASON", |group| group.reason.to_string()),
    ("ERROR", |group| optional(group.error_message.as_ref())),
    ("TARGET'S REASON", |group| optional(group.target_reason.as_ref())),
    ("NEWEST", |group| group.newest.to_string()),
];

/// The dead letters that were replayed or discarded.
const CHANGED: &[Column<DeadLetterView>] =
    &[("ID", |message| message.id.to_string()), ("STATUS", |message| message.status.to_string())];

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    match args.command {
        Command::List { service, page } => {
            let mut path = "/api/v1/dead-letters".to_owned();
            if let Some(service) = &service {
                push_query(&mut path, "service", service.as_str());
            }
            page.push(&mut path);
            let response = client.send(Call::get(path)).await?;
            output.page(&response.body, messages::columns::DEAD_LETTERS)?;
            unregistered::check_filter(&client, &response, service.as_ref()).await;
            Ok(())
        }
        Command::Groups { service } => {
            let mut path = "/api/v1/dead-letters/groups".to_owned();
            if let Some(service) = &service {
                push_query(&mut path, "service", service.as_str());
            }

            let response = client.send(Call::get(path)).await?;
            let DeadLetterGroups { items, complete } = response.json()?;
            if !complete {
                output::note("only the newest 10,000 dead letters are counted");
            }
            output.page(&response.body, GROUPS)?;

            if output.is_table() && !items.is_empty() {
                output::note(
                    "to replay or discard one row, pass its values as --service, --type, --dead-reason, --exact-error and \
                     --target-reason; `none` for an empty one",
                );
            }
            Ok(())
        }
        Command::Show { id } => {
            let response = client.send(Call::get(format!("/api/v1/dead-letters/{id}"))).await?;
            messages::show(output, &response)
        }
        Command::Replay { out_of_order, selection } => {
            let query = if out_of_order == Some(OutOfOrder::Send) { "?out_of_order=send" } else { "" };
            let replay = |id| Call::post(format!("/api/v1/dead-letters/{id}/replay{query}"));
            selection.run(&client, output, JobAction::Replay, out_of_order, replay).await
        }
        Command::Discard(selection) => {
            let discard = |id| Call::delete(format!("/api/v1/dead-letters/{id}"));
            selection.run(&client, output, JobAction::Discard, None, discard).await
        }
        Command::Jobs(jobs) => jobs.run(&client, output, JobKind::DeadLetters).await,
    }
}

/// Makes the call for each message. Continues after a refusal, and returns the worst exit code.
async fn call_each(
    client: &Client,
    output: Output,
    ids: &[MessageId],
    out_of_order: Option<OutOfOrder>,
    call: impl Fn(MessageId) -> Call,
) -> Result<(), Failure> {
    let bar = if ids.len() > 1 && output::is_stderr_terminal() {
        let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {msg}").map_err(Failure::failed)?;
        ProgressBar::new(u64::try_from(ids.len()).unwrap_or(u64::MAX)).with_style(style)
    } else {
        ProgressBar::hidden()
    };
    let mut changed = Vec::with_capacity(ids.len());
    let mut documents = Vec::with_capacity(ids.len());
    let mut worst: Option<Exit> = None;
    for id in ids {
        match client.send(call(*id)).await {
            Ok(response) => {
                changed.push(response.json()?);
                documents.push(response.json()?);
            }
            Err(error)
                if out_of_order == Some(OutOfOrder::Skip)
                    && error
                        .problem()
                        .is_some_and(|problem| problem.code == code::OUT_OF_ORDER.to_string()) =>
            {
                bar.suspend(|| output::note(&format!("left out: {id} would arrive out of order")));
            }
            Err(error) => {
                let failure = Failure::Client(error);
                bar.suspend(|| output::note(&format!("{id}: {failure}")));
                worst = Some(worst.map_or_else(|| failure.exit(), |worst| worse(worst, failure.exit())));
            }
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    if !changed.is_empty() || !output.is_table() {
        output.list(&changed, CHANGED, &Value::Array(documents))?;
    }
    worst.map_or(Ok(()), |exit| Err(Failure::Reported(exit)))
}

/// The exit code that matters more to a script. An unknown outcome matters most, then an unreachable hub; a
/// refusal matters least.
fn worse(one: Exit, other: Exit) -> Exit {
    let rank = |exit: Exit| match exit {
        Exit::Ok => 0,
        Exit::Refused | Exit::Partial => 1,
        Exit::Usage => 2,
        Exit::Failed => 3,
        Exit::Unreachable => 4,
        Exit::Unknown => 5,
    };
    if rank(other) > rank(one) { other } else { one }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::arguments;

    #[test]
    fn ids_and_conditions_exclude_each_other() {
        let fits = |line: &str| arguments::<Args>(&line.split(' ').collect::<Vec<_>>()).is_ok();
        let id = "00000000-0001-7000-8000-000000000001";
        assert!(fits(&format!("replay {id} {id} --reason why")));
        assert!(fits("replay --service orders --error timeout --rate 50 --yes"));
        assert!(fits("discard --dead-reason rejected") && fits("discard --all --dry-run"));
        assert!(!fits("replay") && !fits("replay --yes") && !fits("replay --reason why"));
        assert!(!fits(&format!("replay {id} --service orders")) && !fits(&format!("replay {id} --yes")));
        assert!(!fits("replay --all --service orders"));
        assert!(fits("jobs") && fits("jobs 7 --stop") && !fits("jobs --stop"));
    }

    #[test]
    fn whoever_names_none_learns_how_to_choose() {
        for command in ["replay", "discard"] {
            let error = arguments::<Args>(&[command]).unwrap_err().to_string();
            for way in ["<IDS>...", "--service <SERVICE>", "--all"] {
                assert!(error.contains(&format!("dead-letters {command} [OPTIONS] {way}")), "{error}");
            }
        }
    }

    #[test]
    fn unknown_outcomes_weigh_most() {
        assert_eq!(worse(Exit::Refused, Exit::Unknown), Exit::Unknown);
        assert_eq!(worse(Exit::Unknown, Exit::Unreachable), Exit::Unknown);
        assert_eq!(worse(Exit::Failed, Exit::Refused), Exit::Failed);
    }
}
