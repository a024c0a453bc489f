//! `sagas`: starts and shows sagas, and moves on those that are stuck.

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::error::code;
use hub_core::id::{SagaId, ServiceName, StepName};
use hub_core::saga::StuckReason;
use hub_devtools::pluralize;
use message_hub_client::{Answer, Call, Client, Error, SagaResolution, SagaResolveInput, push_query};
use serde::Deserialize;
use serde_json::{Value, json};

use super::arg_parsers::one_of;
use super::args::ClientArgs;
use super::messages::{PageArgs, erase_one, with_wait};
use super::output::Column;
use super::pages::read_all;
use super::{Exit, Failure, Output, completers, definition, output, time_args};

const BASE: &str = "/api/v1/sagas";

const LIST: &[Column] = &[
    ("ID", "/id"),
    ("STATUS", "/status"),
    ("STEP", "/step"),
    ("SERVICE", "/target_service"),
    ("WHY STUCK", "/stuck_reason"),
    ("OWNER", "/owner"),
    ("KEY", "/idempotency_key"),
    ("STARTED", "/created_at"),
];

/// The values of `--status` for sagas that have ended.
const ENDED: [&str; 3] = ["ended", "completed", "compensated"];

const ENDED_LIST: &[Column] = &[
    ("ID", "/id"),
    ("STATUS", "/status"),
    ("CAUSE", "/cause"),
    ("OWNER", "/owner"),
    ("KEY", "/idempotency_key"),
    ("STARTED", "/created_at"),
    ("ENDED", "/ended_at"),
];

const ITEM: &[Column] = &[
    ("id", "/id"),
    ("status", "/status"),
    ("cause", "/cause"),
    ("step", "/step"),
    ("why", "/waiting_for/explanation"),
    ("what helps", "/waiting_for/action"),
    ("owner", "/owner"),
    ("key", "/idempotency_key"),
    ("started", "/created_at"),
    ("times out", "/expires_at"),
    ("ended", "/ended_at"),
    ("end message", "/end_message_id"),
    ("erased", "/erased_at"),
];

const STEPS: &[Column] =
    &[("STEP", "/name"), ("SERVICE", "/target_service"), ("PIVOT", "/pivot"), ("STATUS", "/status")];

const MESSAGES: &[Column] = &[
    ("MESSAGE", "/id"),
    ("TYPE", "/message_type"),
    ("PHASE", "/phase"),
    ("OUTCOME", "/outcome"),
    ("REPLY", "/reply"),
    ("ERROR", "/error_message"),
    ("RESOLVED", "/resolution/note"),
];

const EXAMPLE: &str = r#"A file:
  {"steps": [
    {"name": "pay", "target_service": "payments",
     "action": {"message_type": "charge", "content": {"order": 7}},
     "compensation": {"message_type": "refund", "content": {"order": 7}}},
    {"name": "ship", "target_service": "shipping", "pivot": true,
     "action": {"message_type": "ship", "content": {"order": 7}}}]}"#;

/// Start and show sagas, and move on those that are stuck.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a saga.
    #[command(after_help = EXAMPLE)]
    Start {
        /// Its definition, as JSON or YAML; - reads standard input.
        #[arg(long, short = 'f', value_name = "FILE|-")]
        file: String,
        /// Wait for its end, for up to 1m. Exit code 1 if it was compensated, 4 if it is still open.
        #[arg(long, value_parser = time_args::seconds_between(1, 60), value_name = "DURATION")]
        wait: Option<u32>,
        /// Requests with the same key are carried out once [default: a new key].
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    /// List the open sagas, oldest first, or find those that have ended, newest first.
    List {
        /// Only those in this state. ended: completed or compensated.
        #[arg(long, value_parser = ["running", "compensating", "stuck", "ended", "completed", "compensated"])]
        status: Option<String>,
        /// Only those that were started with this key, whether open or ended.
        #[arg(long, visible_alias = "key", value_name = "KEY")]
        idempotency_key: Option<String>,
        /// Only those that a token with this subject has started. With it, a key is found without a search.
        #[arg(long, value_name = "SUBJECT")]
        owner: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show a saga with its steps and messages.
    Get {
        #[command(flatten)]
        saga: SagaArg,
        /// Wait until it has ended or is stuck, for up to 1m.
        #[arg(long, value_parser = time_args::seconds_between(1, 60), value_name = "DURATION")]
        wait: Option<u32>,
    },
    /// Make a saga compensate, unless it has reached its pivot.
    Abort {
        #[command(flatten)]
        saga: SagaArg,
        /// Why, for the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Send the message of a stuck saga again.
    Retry {
        /// The saga.
        #[arg(required_unless_present = "service", add = ArgValueCompleter::new(completers::sagas))]
        id: Option<SagaId>,
        /// Retry all sagas that are stuck at this service, except those that a restore has stopped.
        #[arg(long, conflicts_with = "id", add = ArgValueCompleter::new(completers::services))]
        service: Option<ServiceName>,
        /// Why, for the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Move a stuck saga on, after you have settled its step by hand.
    Resolve {
        #[command(flatten)]
        saga: SagaArg,
        /// done: the stuck action or compensation has happened. failed: the pivot has not, so the saga
        /// compensates.
        #[arg(long, value_parser = one_of::<SagaResolution>(SagaResolution::WORDS))]
        outcome: SagaResolution,
        /// What you have done or found.
        #[arg(long, value_name = "TEXT")]
        note: String,
        /// Only if the saga is still stuck at this step.
        #[arg(long)]
        step: Option<StepName>,
    },
    /// Erase the contents and replies of a saga that has ended, and of its messages. This cannot be undone.
    Erase {
        #[command(flatten)]
        saga: SagaArg,
        /// Why, for the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
struct SagaArg {
    /// The saga.
    #[arg(add = ArgValueCompleter::new(completers::sagas))]
    id: SagaId,
}

#[derive(Deserialize)]
struct StuckSaga {
    id: SagaId,
    target_service: ServiceName,
    stuck_reason: String,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    let call = match args.command {
        Command::Start { file, wait, idempotency_key } => {
            let call = with_wait(Call::post(BASE).json(definition::read(&file)?).key(idempotency_key), wait);
            let response = client.send(call).await.map_err(Failure::Idempotent)?;
            show(output, &response)?;
            return if wait.is_some() { require_completed(&response) } else { Ok(()) };
        }
        Command::List { status, idempotency_key, owner, page } => {
            let columns = if status.as_deref().is_some_and(|status| ENDED.contains(&status)) {
                ENDED_LIST
            } else {
                LIST
            };

            let mut path = BASE.to_owned();
            for (name, value) in [("status", status), ("idempotency_key", idempotency_key), ("owner", owner)]
            {
                if let Some(value) = value {
                    push_query(&mut path, name, &value);
                }
            }
            return page.show_search(&client, output, (&path, columns)).await.map(drop);
        }
        Command::Get { saga, wait } => with_wait(Call::get(format!("{BASE}/{}", saga.id)), wait),
        Command::Abort { saga, reason } => Call::post(format!("{BASE}/{}/abort", saga.id)).reason(reason),
        Command::Retry { id: Some(id), reason, .. } => retry(id, reason),
        Command::Retry { id: None, service, reason } => {
            return retry_all(&client, output, service, reason).await;
        }
        Command::Erase { saga, reason } => {
            return erase_one(&client, output, &format!("{BASE}/{}", saga.id), reason).await;
        }
        Command::Resolve { saga, outcome, note, step } => Call::post(format!("{BASE}/{}/resolve", saga.id))
            .json(json!(SagaResolveInput { outcome, note, step }).to_string()),
    };
    show(output, &client.send(call).await?)
}

fn retry(id: SagaId, reason: Option<String>) -> Call {
    Call::post(format!("{BASE}/{id}/retry")).reason(reason)
}

async fn retry_all(
    client: &Client,
    output: Output,
    service: Option<ServiceName>,
    reason: Option<String>,
) -> Result<(), Failure> {
    let stuck: Vec<StuckSaga> = read_all(client, &format!("{BASE}?status=stuck&limit=1000")).await?;
    let (restored, wanted): (Vec<_>, Vec<_>) = stuck
        .iter()
        .filter(|saga| Some(&saga.target_service) == service.as_ref())
        .partition(|saga| saga.stuck_reason == StuckReason::Restored.as_str());

    let mut retried = Vec::new();
    for saga in &wanted {
        match client.send(retry(saga.id, reason.clone())).await {
            Ok(_) => retried.push(saga.id),
            Err(Error::Refused(problem)) if problem.code == code::SAGA_CONFLICT.to_string() => {
                output::note(&format!(
                    "left out {}: it has gone on, or its message is being delivered",
                    saga.id
                ));
            }
            Err(error) if retried.is_empty() => return Err(error.into()),
            Err(error) => {
                output::print_failure(&error.into());
                break;
            }
        }
    }

    let rows: Vec<_> = retried.iter().map(|id| vec![id.to_string()]).collect();
    output.rows(&["RETRIED"], &rows, &json!({ "retried": retried }))?;
    output::note(&format!("retried {} of {}", retried.len(), pluralize(wanted.len(), "stuck saga")));
    if !restored.is_empty() {
        let count = pluralize(restored.len(), "saga");
        output::note(&format!(
            "left out {count} that a restore has stopped: check each, and retry it by its id"
        ));
    }
    if retried.len() < wanted.len() { Err(Failure::Reported(Exit::Partial)) } else { Ok(()) }
}

fn require_completed(response: &Answer) -> Result<(), Failure> {
    match output::parse(&response.body)?["status"].as_str() {
        Some("completed") => Ok(()),
        Some("compensated") => Err(Failure::Reported(Exit::Failed)),
        _ => Err(Failure::Reported(Exit::Unknown)),
    }
}

fn show(output: Output, response: &Answer) -> Result<(), Failure> {
    output.item(&response.body, ITEM)?;
    if !output.is_table() {
        return Ok(());
    }
    output.nested_list(&response.body, "/steps", STEPS)?;
    let saga = output::parse(&response.body)?;
    let steps = saga["steps"].as_array().into_iter().flatten();
    let mut messages: Vec<&Value> = steps.filter_map(|step| step["messages"].as_array()).flatten().collect();
    messages.sort_by_key(|message| message["number"].as_u64());
    output::print_list(&json!(messages), "", MESSAGES)?;
    if let Some(id) = saga["id"].as_str().filter(|_| saga["status"] == "stuck") {
        if let Some(message) = messages.last().and_then(|message| message["id"].as_str()) {
            output::note(&format!("to see each attempt and response: message-hub messages get {message}"));
        }
        output::note(&format!(
            "if you settle the step by hand: message-hub sagas resolve {id} --outcome done --note TEXT"
        ));
    }
    Ok(())
}
