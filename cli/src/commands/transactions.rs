//! `transactions`: shows, begins and ends transactions, and settles branches by hand.

use clap::Subcommand;
use hub_core::id::{BranchId, ServiceName};
use hub_core::transaction::TransactionId;
use message_hub_client::{
    Answer, Call, Client, Error, NewParticipant, NewTransaction, Problem, ResolveInput, TRANSACTIONS as BASE,
    push_query, segment,
};
use serde::Deserialize;
use serde_json::Value;

use super::messages::PageArgs;
use crate::arg_parsers::json_text;
use crate::args::ClientArgs;
use crate::commands::cluster;
use crate::output::{self, Column};
use crate::watch::ListWatch;
use crate::{Failure, Output, note, time_args, unregistered};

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

/// Begin a transaction.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example: message-hub transactions begin --participant inventory --participant payment --one-shot"
)]
struct Begin {
    /// A registered service that takes part, with the id of its branch if that is not its name; may be given
    /// several times.
    #[arg(long, value_parser = parse_participant, value_name = "[ID=]SERVICE")]
    participant: Vec<NewParticipant>,
    /// A JSON object of up to 16 KiB that only this participant is told; may be given once for each.
    #[arg(long, value_parser = parse_branch_value, value_name = "ID=JSON|ID=@FILE")]
    participant_metadata: Vec<(BranchId, String)>,
    /// A message that travels only if it commits, as the hub takes it; may be given several times.
    #[arg(long, value_name = "JSON|@FILE|-")]
    message: Vec<String>,
    /// A JSON object of up to 4 KiB that all participants are told; @FILE reads a file.
    #[arg(long, value_name = "JSON|@FILE|-")]
    metadata: Option<String>,
    /// Roll back if it is still active after this time, in whole seconds [default: the hub's setting].
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION")]
    active_for: Option<u64>,
    /// Commit in the same call, if all participants can.
    #[arg(long)]
    one_shot: bool,
    /// Requests with the same key are carried out once [default: a new key].
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
}

impl Begin {
    /// Whether it commits at once, with nothing to commit.
    const fn does_nothing(&self) -> bool {
        self.one_shot && self.participant.is_empty() && self.message.is_empty()
    }
}

/// The part of an answer to `begin`, `commit` or `rollback` that names the participants that did not follow
/// the decision.
#[derive(Deserialize)]
struct DecisionResponse {
    id: TransactionId,
    #[serde(default)]
    not_followed: Vec<HeuristicBranch>,
}

#[derive(Deserialize)]
struct HeuristicBranch {
    branch: BranchId,
    service: ServiceName,
    note: String,
}

fn parse_participant(text: &str) -> Result<NewParticipant, String> {
    let (id, service) = text.split_once('=').map_or((None, text), |(id, service)| (Some(id), service));
    let id = id.map(|id| id.parse().map_err(|error| format!("{id} {error}"))).transpose()?;
    let service = service.parse().map_err(|error| format!("{service} {error}"))?;
    Ok(NewParticipant { id, service, metadata: None })
}

fn parse_branch_value(text: &str) -> Result<(BranchId, String), String> {
    let (id, json) = text.split_once('=').ok_or("needs ID=JSON")?;
    Ok((id.parse().map_err(|error| format!("{id} {error}"))?, json.to_owned()))
}

const LIST: &[Column] = &[
    ("ID", "/id"),
    ("STATUS", "/status"),
    ("BEGUN", "/created_at"),
    ("EXPIRES", "/expires_at"),
    ("PARTICIPANTS", "/participants"),
    ("STUCK", "/stuck"),
    ("MESSAGES", "/messages"),
    ("OWNER", "/owner"),
];

const ITEM: &[Column] = &[
    ("id", "/id"),
    ("status", "/status"),
    ("outcome", "/outcome"),
    ("owner", "/owner"),
    ("expires", "/expires_at"),
    ("active for (s)", "/timeout_seconds"),
    ("version", "/version"),
    ("epoch", "/epoch"),
    ("metadata", "/metadata"),
    ("messages", "/messages"),
];

const BRANCHES: &[Column] = &[
    ("BRANCH", "/id"),
    ("SERVICE", "/service"),
    ("VOTE", "/vote"),
    ("STATE", "/state"),
    ("NOTE", "/note"),
    ("WAITS FOR", "/waiting_for/explanation"),
    ("UNTIL", "/waiting_for/until"),
    ("BY", "/resolved_by"),
];

const TIMELINE: &[Column] = &[("AT", "/at"), ("BECAME", "/status"), ("WHY", "/reason")];

/// The columns for a transaction that was begun or ended, for a settled branch, and for a pause.
const RESULT: &[Column] = &[
    ("id", "/id"),
    ("outcome", "/outcome"),
    ("status", "/status"),
    ("state", "/state"),
    ("version", "/version"),
    ("expires", "/expires_at"),
    ("messages", "/messages"),
    ("paused", "/paused"),
];

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    let call = build_call(&args.command)?;
    if let Command::Watch { .. } = &args.command {
        return ListWatch { path: call.path, show: |output, body| output.page(body, LIST) }
            .run(&client, output)
            .await;
    }
    let response = client.send(call).await.map_err(|error| {
        note_transaction_id(&args.command, &error);
        if let Command::Begin(_) = args.command { Failure::Idempotent(error) } else { error.into() }
    })?;
    match &args.command {
        Command::List { filter, .. } => show_list(&client, output, filter, &response).await,
        Command::Show { .. } => show_transaction(output, &response),
        _ => {
            if matches!(&args.command, Command::Begin(begin) if begin.does_nothing()) {
                note(
                    "warning: the transaction did nothing: name its services with --participant, or add messages with \
                     --message",
                );
            }
            if response.status == hyper::StatusCode::ACCEPTED {
                note("decided for good; the hub is still telling participants, however long that takes");
            }
            if let Ok(DecisionResponse { id, not_followed }) = response.json() {
                for HeuristicBranch { branch, service, note: reason } in not_followed {
                    note(&format!(
                        "{service} did not follow the decision ({reason}): settle its part by hand, then run \
                         message-hub transactions resolve {id} {branch} --note TEXT"
                    ));
                }
            }
            output.item(&response.body, RESULT)?;
            if let Some(step) =
                next_step(&args.command, &output::parse(&response.body)?).filter(|_| output.is_table())
            {
                note(&step);
            }
            Ok(())
        }
    }
}

/// How to end what a command has begun.
fn next_step(command: &Command, response: &Value) -> Option<String> {
    match command {
        Command::Begin(begin) if !begin.one_shot => {
            let id = response.get("id")?.as_str()?;
            Some(format!("to end it: message-hub transactions commit {id}, or rollback {id}"))
        }
        Command::Pause => Some("to resume all transactions: message-hub transactions resume".to_owned()),
        _ => None,
    }
}

/// Names a transaction that was begun although the call failed: it was rolled back, or its outcome is not
/// known yet.
fn note_transaction_id(command: &Command, error: &Error) {
    let id = |problem: &Problem| problem.raw.as_ref()?.get("transaction_id")?.as_str().map(str::to_owned);
    if let (Command::Begin(_), Some(id)) = (command, error.problem().and_then(id)) {
        note(&format!("transaction {id}: message-hub transactions show {id}"));
    }
}

async fn show_list(
    client: &Client,
    output: Output,
    filter: &Filter,
    response: &Answer,
) -> Result<(), Failure> {
    output.page(&response.body, LIST)?;
    unregistered::check_filter(client, response, filter.participant.as_ref()).await;
    let list = output::parse(&response.body)?;
    if let Some(by) = list.pointer("/pause/by").and_then(Value::as_str) {
        let first = if cluster::is_restored(client).await { "message-hub cluster resume, then " } else { "" };
        let (who, step) = match by {
            // The hub then asks the participants for decisions that were lost.
            "recovery" | "restore" => (format!("a {by}"), "start their participants, then run"),
            _ => (by.to_owned(), "run"),
        };
        note(&format!(
            "{who} paused all transactions. To resume them, {step} {first}message-hub transactions resume"
        ));
    }
    Ok(())
}

fn show_transaction(output: Output, response: &Answer) -> Result<(), Failure> {
    output.item(&response.body, ITEM)?;
    if output.is_table() {
        output::print_list(&relabel_heuristic(output::parse(&response.body)?), "/participants", BRANCHES)?;
        output.nested_list(&response.body, "/timeline", TIMELINE)?;
    }
    Ok(())
}

/// Replaces a technical term for people: the API calls a branch `heuristic` if it did the opposite of the
/// decision.
fn relabel_heuristic(mut transaction: Value) -> Value {
    let branches = transaction.pointer_mut("/participants").and_then(Value::as_array_mut);
    for state in branches.into_iter().flatten().filter_map(|branch| branch.get_mut("state")) {
        if *state == "heuristic" {
            *state = "did not follow".into();
        }
    }
    transaction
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
        Command::Begin(begin) => begin_call(begin)?,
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

fn begin_call(begin: &Begin) -> Result<Call, Failure> {
    let mut participants = begin.participant.clone();
    for (id, text) in &begin.participant_metadata {
        let one = participants.iter_mut().find(|one| one.branch() == *id && one.metadata.is_none());
        let one = one.ok_or_else(|| {
            Failure::Usage(format!(
                "--participant-metadata {id}: no --participant has this id, or it is there twice"
            ))
        })?;
        one.metadata = Some(json_text("--participant-metadata", text)?);
    }
    let messages = begin.message.iter().map(|text| json_text("--message", text));
    let transaction = NewTransaction {
        participants,
        messages: messages.collect::<Result<_, _>>()?,
        metadata: begin.metadata.as_deref().map(|text| json_text("--metadata", text)).transpose()?,
        timeout_seconds: begin.active_for,
        one_shot: begin.one_shot,
    };
    Ok(transaction.call().map_err(Failure::failed)?.key(begin.idempotency_key.clone()))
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
    fn a_branch_that_did_the_opposite_is_shown_in_plain_words() {
        let with = |state| serde_json::json!({"participants": [{"state": "done"}, {"state": state}]});
        assert_eq!(relabel_heuristic(with("heuristic")), with("did not follow"));
    }

    #[test]
    fn what_was_begun_comes_with_its_end() {
        let step = |line: &[&str]| {
            let args: Args = arguments(line).unwrap();
            next_step(&args.command, &serde_json::json!({ "id": ID }))
        };
        assert!(step(&["begin", "--participant", "a"]).unwrap().contains(&format!("commit {ID}")));
        assert!(step(&["pause"]).unwrap().ends_with("transactions resume"));
        assert_eq!(step(&["begin", "--participant", "a", "--one-shot"]), None, "it has ended");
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
        assert_eq!(call.path, "/api/v1/transactions?mode=one_shot");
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
