//! `sagas`: starts, shows, signals and aborts sagas, and moves on those that are stuck.

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use futures::future::join_all;
use hub_core::error::code;
use hub_core::id::{SagaId, ServiceName, StepName};
use hub_core::saga::StuckReason;
use hub_devtools::pluralize;
use hub_types::resolve::SagaRetryInput;
use hyper::StatusCode;
use message_hub_client::{Answer, Call, Client, Error, SagaResolution, SagaResolveInput, push_query};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::messages::{PageArgs, erase_one, with_wait};
use crate::arg_parsers::{json_text, one_of};
use crate::args::ClientArgs;
use crate::output::Column;
use crate::pages::read_all;
use crate::{Exit, Failure, Output, completers, definition, output, time_args};

const BASE: &str = "/api/v1/sagas";

/// How many sagas are retried at a time. After a restore, they can be 100,000.
const RETRY_CONCURRENCY: usize = 32;

const LIST: &[Column] = &[
    ("ID", "/id"),
    ("STATUS", "/status"),
    ("STEP", "/step"),
    ("SERVICE", "/target_service"),
    ("WHY STUCK", "/stuck_reason"),
    ("WAITS UNTIL", "/waiting_until"),
    ("OWNER", "/owner"),
    ("KEY", "/key"),
    ("IDEMPOTENCY KEY", "/idempotency_key"),
    ("STARTED", "/created_at"),
];

/// The values of `--status` for sagas that have ended.
const ENDED: [&str; 3] = ["ended", "completed", "compensated"];

const ENDED_LIST: &[Column] = &[
    ("ID", "/id"),
    ("STATUS", "/status"),
    ("CAUSE", "/cause"),
    ("OWNER", "/owner"),
    ("KEY", "/key"),
    ("IDEMPOTENCY KEY", "/idempotency_key"),
    ("STARTED", "/created_at"),
    ("ENDED", "/ended_at"),
];

/// The sagas of a key, of which at most one for each sender is open.
const KEY_LIST: &[Column] = &[
    ("ID", "/id"),
    ("SENDER", "/sender_service"),
    ("STATUS", "/status"),
    ("STEP", "/step"),
    ("CAUSE", "/cause"),
    ("WAITS UNTIL", "/waiting_until"),
    ("STARTED", "/created_at"),
    ("ENDED", "/ended_at"),
];

const ITEM: &[Column] = &[
    ("id", "/id"),
    ("status", "/status"),
    ("cause", "/cause"),
    ("step", "/step"),
    ("why", "/waiting_for/explanation"),
    ("waits until", "/waiting_for/until"),
    ("what helps", "/waiting_for/action"),
    ("owner", "/owner"),
    ("sender", "/sender_service"),
    ("key", "/key"),
    ("idempotency key", "/idempotency_key"),
    ("started", "/created_at"),
    ("times out", "/expires_at"),
    ("ended", "/ended_at"),
    ("end message", "/end_message_id"),
    ("erased", "/erased_at"),
];

const STEPS: &[Column] =
    &[("STEP", "/name"), ("SERVICE", "/target_service"), ("PIVOT", "/pivot"), ("STATUS", "/status")];

const SIGNALS: &[Column] = &[
    ("SIGNAL FOR", "/name"),
    ("VALUE", "/signal/value"),
    ("REJECTION", "/signal/reject"),
    ("BY", "/signal/by"),
    ("RECEIVED", "/signal/received_at"),
];

const LATE_SIGNALS: &[Column] =
    &[("LATE SIGNAL FOR", "/name"), ("BY", "/late_signal/by"), ("RECEIVED", "/late_signal/received_at")];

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
  {"key": "order-7", "steps": [
    {"name": "pay", "target_service": "payments",
     "action": {"message_type": "charge", "content": {"order": 7}},
     "compensation": {"message_type": "refund", "content": {"order": 7}}},
    {"name": "approve", "wait": {"timeout_seconds": 3600}},
    {"name": "ship", "target_service": "shipping",
     "action": {"message_type": "ship", "content": {"order": 7}}}]}"#;

/// Start, show, signal and abort sagas, and move on those that are stuck.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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
        #[arg(long, value_parser = time_args::wait_seconds(1), value_name = "DURATION")]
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
        /// Only those with this key, whether open or ended.
        #[arg(long, value_name = "KEY", conflicts_with = "idempotency_key")]
        key: Option<String>,
        /// Only those that were started with this idempotency key, whether open or ended.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
        /// Only those of this sender.
        #[arg(long, value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
        sender: Option<ServiceName>,
        /// Only those that wait for a signal, or did when a restore stopped them.
        #[arg(long)]
        waiting: bool,
        /// Only those that a token with this subject has started. With it, an idempotency key is found
        /// without a search.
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
        #[arg(long, value_parser = time_args::wait_seconds(1), value_name = "DURATION")]
        wait: Option<u32>,
    },
    /// Let a step that waits go on, or reject it.
    Signal {
        #[command(flatten)]
        saga: IdOrKey,
        /// The step.
        #[arg(long)]
        step: StepName,
        /// JSON for the later steps; @FILE reads a file, - reads standard input.
        #[arg(long, value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
        value: Option<String>,
        /// Make the saga compensate, for this reason.
        #[arg(long, value_name = "TEXT", conflicts_with = "value")]
        reject: Option<String>,
        /// Why, for the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End the wait of a step now, as its timeout would.
    Expire {
        #[command(flatten)]
        saga: SagaArg,
        /// The step at which the saga waits.
        #[arg(long)]
        step: StepName,
        /// Why, for the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Make a saga compensate, unless its pivot has been tried. Exit code 4 if that is not known yet.
    Abort {
        #[command(flatten)]
        saga: IdOrKey,
        /// Why, for the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Send the message of a stuck saga again.
    Retry {
        /// The saga.
        #[arg(required_unless_present_any = ["service", "waiting"], add = ArgValueCompleter::new(completers::sagas))]
        id: Option<SagaId>,
        /// Retry all sagas that are stuck at this service, except those that a restore has stopped.
        #[arg(long, conflicts_with = "id", add = ArgValueCompleter::new(completers::services))]
        service: Option<ServiceName>,
        /// Retry all sagas that were waiting for a signal when a restore stopped them.
        #[arg(long, conflicts_with_all = ["id", "service"])]
        waiting: bool,
        #[command(flatten)]
        options: RetryOptions,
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
    /// Erase the key, contents, replies and signals of a saga that has ended, and of its messages. This
    /// cannot be undone.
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

#[derive(Debug, clap::Args)]
struct RetryOptions {
    /// Confirm that no participant has compensated a step. A saga needs this if a restore has stopped it
    /// before or at its pivot.
    #[arg(long, conflicts_with = "service")]
    nothing_undone: bool,
    /// Why, for the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl RetryOptions {
    fn call(&self, id: SagaId) -> Call {
        let call = Call::post(format!("{BASE}/{id}/retry")).reason(self.reason.clone());
        if self.nothing_undone {
            call.json(json!(SagaRetryInput { nothing_undone: true }).to_string())
        } else {
            call
        }
    }
}

#[derive(Debug, clap::Args)]
struct IdOrKey {
    /// The saga.
    #[arg(required_unless_present = "key", add = ArgValueCompleter::new(completers::sagas))]
    id: Option<SagaId>,
    /// In place of an id: the newest saga with this key.
    #[arg(long, value_name = "KEY", conflicts_with = "id")]
    key: Option<String>,
    /// The sender of the saga with that key [default: the token's service].
    #[arg(long, value_name = "SERVICE", conflicts_with = "id", add = ArgValueCompleter::new(completers::services))]
    sender: Option<ServiceName>,
}

/// The body of a signal or an abort. It has a key unless the path has an id.
#[derive(Default, Serialize)]
struct Operation {
    #[serde(skip_serializing_if = "Option::is_none")]
    sender_service: Option<ServiceName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<StepName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reject: Option<String>,
}

impl IdOrKey {
    /// `name` is the last segment of the path.
    fn call(self, name: &str, operation: Operation) -> Result<Call, Failure> {
        let path = self.id.map_or_else(|| format!("{BASE}/{name}"), |id| format!("{BASE}/{id}/{name}"));
        let body = Operation { sender_service: self.sender, key: self.key, ..operation };

        if body.key.is_none() && body.step.is_none() {
            return Ok(Call::post(path));
        }
        Ok(Call::post(path).json(serde_json::to_string(&body).map_err(Failure::failed)?))
    }
}

#[derive(Deserialize)]
struct StuckSaga {
    id: SagaId,
    target_service: ServiceName,
    stuck_reason: String,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    let call = match args.command {
        Command::Start { file, wait, idempotency_key } => {
            let call = with_wait(Call::post(BASE).json(definition::read(&file)?).key(idempotency_key), wait);
            let response = client.send(call).await.map_err(Failure::Idempotent)?;
            show(output, &response)?;
            return if wait.is_some() { require_completed(&response) } else { Ok(()) };
        }
        Command::List { status, key, idempotency_key, sender, waiting, owner, page } => {
            let is_ended = status.as_deref().is_some_and(|status| ENDED.contains(&status));
            let columns = if key.is_some() {
                KEY_LIST
            } else if is_ended {
                ENDED_LIST
            } else {
                LIST
            };

            let filters = [
                ("status", status),
                ("key", key),
                ("idempotency_key", idempotency_key),
                ("sender_service", sender.map(|sender| sender.to_string())),
                ("waiting", waiting.then(|| true.to_string())),
                ("owner", owner),
            ];

            let mut path = BASE.to_owned();
            for (name, value) in filters {
                if let Some(value) = value {
                    push_query(&mut path, name, &value);
                }
            }
            return page.show_search(&client, output, (&path, columns)).await.map(drop);
        }
        Command::Get { saga, wait } => with_wait(Call::get(format!("{BASE}/{}", saga.id)), wait),
        Command::Signal { saga, step, value, reject, reason } => {
            let value = value.as_deref().map(|text| json_text("--value", text)).transpose()?;
            saga.call("signal", Operation { step: Some(step), value, reject, ..Operation::default() })?
                .reason(reason)
        }
        Command::Expire { saga, step, reason } => Call::post(format!("{BASE}/{}/expire", saga.id))
            .json(json!({ "step": step }).to_string())
            .reason(reason),
        Command::Abort { saga, reason } => {
            let response = client.send(saga.call("abort", Operation::default())?.reason(reason)).await?;
            show(output, &response)?;
            return if response.status == StatusCode::ACCEPTED {
                Err(Failure::Reported(Exit::Unknown))
            } else {
                Ok(())
            };
        }
        Command::Retry { id: Some(id), options, .. } => options.call(id),
        Command::Retry { service: Some(service), options, .. } => {
            return retry_at_service(&client, output, &service, &options).await;
        }
        Command::Retry { options, .. } => {
            let waiting: Vec<StuckSaga> =
                read_all(&client, &format!("{BASE}?status=stuck&waiting=true&limit=1000")).await?;
            return retry_all(&client, output, &waiting, &options).await;
        }
        Command::Erase { saga, reason } => {
            return erase_one(&client, output, &format!("{BASE}/{}", saga.id), reason).await;
        }
        Command::Resolve { saga, outcome, note, step } => Call::post(format!("{BASE}/{}/resolve", saga.id))
            .json(json!(SagaResolveInput { outcome, note, step }).to_string()),
    };
    show(output, &client.send(call).await?)
}

async fn retry_at_service(
    client: &Client,
    output: Output,
    service: &ServiceName,
    options: &RetryOptions,
) -> Result<(), Failure> {
    let stuck: Vec<StuckSaga> = read_all(client, &format!("{BASE}?status=stuck&limit=1000")).await?;
    let (restored, wanted): (Vec<_>, Vec<_>) = stuck
        .into_iter()
        .filter(|saga| saga.target_service == *service)
        .partition(|saga| saga.stuck_reason == StuckReason::Restored.into_str());

    let result = retry_all(client, output, &wanted, options).await;
    if !restored.is_empty() {
        let count = pluralize(restored.len(), "saga");
        output::note(&format!(
            "left out {count} that a restore has stopped: check each, and retry it by its id"
        ));
    }
    result
}

async fn retry_all(
    client: &Client,
    output: Output,
    sagas: &[StuckSaga],
    options: &RetryOptions,
) -> Result<(), Failure> {
    let mut retried = Vec::new();
    for group in sagas.chunks(RETRY_CONCURRENCY) {
        let results = join_all(group.iter().map(|saga| client.send(options.call(saga.id)))).await;

        let mut failure = None;
        for (StuckSaga { id, .. }, result) in group.iter().zip(results) {
            match result {
                Ok(_) => retried.push(id),
                Err(Error::Refused(problem)) if problem.code == code::SAGA_CONFLICT.to_string() => {
                    output::note(&format!(
                        "left out {id}: it has gone on, or its message is being delivered"
                    ));
                }
                Err(error) => failure = Some(error),
            }
        }

        match failure {
            Some(error) if retried.is_empty() => return Err(error.into()),
            Some(error) => {
                output::print_failure(&error.into());
                break;
            }
            None => {}
        }
    }

    let rows: Vec<_> = retried.iter().map(|id| vec![id.to_string()]).collect();
    output.rows(&["RETRIED"], &rows, &json!({ "retried": retried }))?;
    output::note(&format!("retried {} of {}", retried.len(), pluralize(sagas.len(), "stuck saga")));
    if retried.len() < sagas.len() { Err(Failure::Reported(Exit::Partial)) } else { Ok(()) }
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

    for (field, columns) in [("signal", SIGNALS), ("late_signal", LATE_SIGNALS)] {
        let signalled: Vec<&Value> = steps.clone().filter(|step| step[field].is_object()).collect();
        if !signalled.is_empty() {
            output::print_list(&json!(signalled), "", columns)?;
        }
    }

    let mut messages: Vec<&Value> = steps.filter_map(|step| step["messages"].as_array()).flatten().collect();
    messages.sort_by_key(|message| message["number"].as_u64());
    output::print_list(&json!(messages), "", MESSAGES)?;
    if let Some(id) = saga["id"].as_str().filter(|_| saga["status"] == "stuck") {
        if let Some(message) = messages.last().and_then(|message| message["id"].as_str()) {
            output::note(&format!("to see each attempt and response: message-hub messages get {message}"));
        }
        output::note(&format!(
            "if you settle the step by hand, an operator runs: message-hub sagas resolve {id} --outcome done --note TEXT"
        ));
    }
    Ok(())
}
