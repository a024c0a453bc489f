//! `transactions`: shows, begins and ends transactions, and settles branches by hand.

mod begin;
mod show;

use clap::Subcommand;
use hub_core::id::{BranchId, ServiceName};
use hub_core::transaction::TransactionId;
use hub_types::transaction::ResolveInput;
use message_hub_client::{Call, push_query, segment};

use self::begin::Begin;
use self::show::{LIST, RESOLVED, show_decision, show_list, show_pause, show_transaction};
use crate::args::ClientArgs;
use crate::pages::PageArgs;
use crate::watch::ListWatch;
use crate::{Failure, time_args};

const BASE: &str = "/api/v1/transactions";

/// Begin, end and show distributed transactions.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List open transactions and those that ended within the last minute, oldest first.
    List {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show transactions and every change, until interrupted.
    Watch {
        #[command(flatten)]
        filter: Filter,
    },
    /// Show a transaction with its participants, messages and history.
    Show {
        /// The transaction.
        id: TransactionId,
    },
    /// Begin a transaction.
    Begin(Box<Begin>),
    /// Commit a transaction, if all participants can.
    Commit {
        /// The transaction.
        id: TransactionId,
        /// Only if this is still its version: nothing has joined meanwhile.
        #[arg(long, value_name = "VERSION")]
        if_match: Option<u64>,
    },
    /// Roll back a transaction.
    Rollback {
        /// The transaction.
        id: TransactionId,
    },
    /// Say that you settled a branch by hand: the hub stops calling its participant. The decision stays.
    Resolve {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: BranchId,
        /// A note about it, for the record.
        #[arg(long)]
        note: String,
    },
    /// Pause all transactions: no participant is called, and no time runs out.
    Pause,
    /// Resume all transactions.
    Resume,
}

#[derive(Debug, clap::Args)]
struct Filter {
    /// Only in this state: active, preparing, prepared, committing, committed, aborting or aborted; pending
    /// for all that have not ended.
    #[arg(long)]
    status: Option<String>,
    /// Only those in which this service takes part.
    #[arg(long, value_name = "SERVICE")]
    participant: Option<ServiceName>,
    /// Only those older than this, in whole seconds.
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION")]
    older_than: Option<u64>,
    /// Only those that need you: a participant did not follow the decision. Settle its part by hand, then
    /// `resolve` it.
    #[arg(long)]
    stuck: bool,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    let call = build_call(&args.command)?;

    match &args.command {
        Command::List { filter, .. } => {
            show_list(&client, output, filter.participant.as_ref(), &client.send(call).await?).await
        }
        Command::Watch { .. } => {
            let watch = ListWatch { path: call.path, show: |output, body| output.page(body, LIST) };
            watch.run(&client, output).await
        }
        Command::Show { .. } => show_transaction(output, &client.send(call).await?),
        Command::Begin(begin) => begin.send(&client, output, call).await,
        Command::Commit { .. } | Command::Rollback { .. } => show_decision(output, &client.send(call).await?),
        Command::Resolve { .. } => output.item(&client.send(call).await?.body, RESOLVED),
        Command::Pause | Command::Resume => show_pause(output, &client.send(call).await?),
    }
}

fn build_call(command: &Command) -> Result<Call, Failure> {
    Ok(match command {
        Command::List { filter, page } => {
            let mut path = list_path(filter);
            page.push(&mut path);
            Call::get(path)
        }
        Command::Watch { filter } => {
            let mut path = list_path(filter);
            push_query(&mut path, "limit", "500");
            push_query(&mut path, "consistency", "stale");
            Call::get(path)
        }
        Command::Show { id } => Call::get(format!("{BASE}/{id}")),
        Command::Begin(begin) => begin.call()?,
        Command::Commit { id, if_match } => {
            Call::post(format!("{BASE}/{id}/commit")).if_match(*if_match).long()
        }
        Command::Rollback { id } => Call::post(format!("{BASE}/{id}/rollback")),
        Command::Resolve { id, branch, note } => {
            let path = format!("{BASE}/{id}/participants/{}/resolve", segment(branch.as_str()));
            Call::post(path).json(serde_json::json!(ResolveInput { note: note.clone() }).to_string())
        }
        Command::Pause => Call::post(format!("{BASE}/pause")),
        Command::Resume => Call::post(format!("{BASE}/resume")),
    })
}

fn list_path(filter: &Filter) -> String {
    let mut path = BASE.to_owned();
    let fields = [
        ("status", filter.status.clone()),
        ("participant", filter.participant.as_ref().map(ToString::to_string)),
        ("older_than", filter.older_than.map(|seconds| seconds.to_string())),
        ("stuck", filter.stuck.then(|| "true".to_owned())),
    ];
    for (name, value) in fields {
        if let Some(value) = value {
            push_query(&mut path, name, &value);
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::arguments;

    const ID: &str = "00000000-0001-8000-8000-000000000001";

    fn parsed(line: &[&str]) -> Call {
        let args: Args = arguments(line).unwrap();
        build_call(&args.command).unwrap()
    }

    #[test]
    fn each_command_has_its_call() {
        let base = format!("/api/v1/transactions/{ID}");
        let cases = [
            (vec!["show", ID], format!("GET {base}")),
            (vec!["commit", ID], format!("POST {base}/commit")),
            (vec!["rollback", ID], format!("POST {base}/rollback")),
            (vec!["resolve", ID, "pay", "--note", "x"], format!("POST {base}/participants/pay/resolve")),
            (vec!["pause"], format!("POST {BASE}/pause")),
            (vec!["resume"], format!("POST {BASE}/resume")),
            (
                vec!["list", "--status", "active", "--older-than", "2m", "--stuck"],
                format!("GET {BASE}?status=active&older_than=120&stuck=true&limit=50"),
            ),
            (
                vec!["watch", "--participant", "a"],
                format!("GET {BASE}?participant=a&limit=500&consistency=stale"),
            ),
        ];
        for (line, wanted) in cases {
            let call = parsed(&line);
            assert_eq!(format!("{} {}", call.method, call.path), wanted);
        }
        let commit = parsed(&["commit", ID, "--if-match", "3"]);
        assert_eq!(
            (commit.if_match.as_deref(), commit.is_long),
            (Some("3"), true),
            "participants vote first"
        );
    }

    #[test]
    fn what_is_no_id_is_explained() {
        let error = arguments::<Args>(&["show", "ID"]).unwrap_err().to_string();
        assert!(error.contains("an id is a UUID, as `message-hub transactions begin` prints it"), "{error}");
    }

    #[test]
    fn a_transaction_is_begun_as_it_was_described() {
        let mut line = vec!["begin", "--participant", "stock", "--participant", "p2=pay", "--one-shot"];
        line.extend(["--message", r#"{"target_service":"mail"}"#, "--metadata", r#"{"n":1.0}"#]);
        line.extend(["--active-for", "30s", "--idempotency-key", "k"]);
        let call = parsed(&line);
        assert_eq!((call.path.as_str(), call.is_long), ("/api/v1/transactions?mode=one_shot", true));
        assert_eq!(call.idempotency_key.as_deref(), Some("k"));
        assert_eq!(
            call.body.unwrap(),
            "{\"participants\":[{\"service\":\"stock\"},{\"id\":\"p2\",\"service\":\"pay\"}],\
             \"messages\":[{\"target_service\":\"mail\"}],\"metadata\":{\"n\":1.0},\"timeout_seconds\":30}"
        );
        assert!(arguments::<Args>(&["begin", "--participant", "Not A Name"]).is_err());
    }

    #[test]
    fn a_participant_is_told_its_own() {
        let mut line = vec!["begin", "--participant", "stock", "--participant", "p2=pay"];
        line.extend(["--participant-metadata", r#"p2={"sum":"a=b"}"#]);
        let body = r#"{"participants":[{"service":"stock"},{"id":"p2","service":"pay","metadata":{"sum":"a=b"}}],"messages":[]}"#;
        assert_eq!(parsed(&line).body.unwrap(), body);
        line.extend(["--participant-metadata", "p3={}"]);
        let args: Args = arguments(&line).unwrap();
        assert!(build_call(&args.command).is_err(), "nobody has this id");
    }
}
