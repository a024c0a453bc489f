//! `sagas`: starts, shows, signals and aborts sagas, and moves on those that are stuck.

mod retry;
mod show;

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::{SagaId, ServiceName, StepName};
use hub_types::enums::{SagaResolution, SagaStatus};
use hub_types::saga::{
    SagaExpireInput, SagaKeyInput, SagaResolveInput, SagaSignalByKeyInput, SagaSignalInput, SagaView,
};
use hyper::StatusCode;
use message_hub_client::{Answer, Call, push_query};
use serde::Serialize;

use self::retry::{RetryOptions, retry_at_service, retry_waiting};
use self::show::{ENDED_LIST, KEY_LIST, LIST, show};
use super::messages::{erase_one, with_wait};
use crate::arg_parsers::{json_text, one_of};
use crate::args::ClientArgs;
use crate::pages::PageArgs;
use crate::{Exit, Failure, completers, definition, time_args};

const BASE: &str = "/api/v1/sagas";

/// The values of `--status` for sagas that have ended.
const ENDED: [&str; 3] = ["ended", "completed", "compensated"];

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
        #[arg(long, short = 'f', value_name = "FILE|-", value_hint = clap::ValueHint::FilePath)]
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

impl IdOrKey {
    /// `name` is the last segment of the path.
    fn path(&self, name: &str) -> String {
        self.id.map_or_else(|| format!("{BASE}/{name}"), |id| format!("{BASE}/{id}/{name}"))
    }

    fn into_key(self) -> Option<SagaKeyInput> {
        Some(SagaKeyInput { sender_service: self.sender, key: self.key? })
    }

    fn signal_call(self, signal: SagaSignalInput<'_>) -> Result<Call, Failure> {
        let path = self.path("signal");
        match self.into_key() {
            Some(saga) => post(path, &SagaSignalByKeyInput { saga, signal }),
            None => post(path, &signal),
        }
    }

    fn abort_call(self) -> Result<Call, Failure> {
        let path = self.path("abort");
        match self.into_key() {
            Some(saga) => post(path, &saga),
            None => Ok(Call::post(path)),
        }
    }
}

fn post(path: String, body: &impl Serialize) -> Result<Call, Failure> {
    Ok(Call::post(path).json(serde_json::to_string(body).map_err(Failure::failed)?))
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
            return page.show_search(&client, output, &path, columns).await.map(drop);
        }
        Command::Get { saga, wait } => with_wait(Call::get(format!("{BASE}/{}", saga.id)), wait),
        Command::Signal { saga, step, value, reject, reason } => {
            let value = value.as_deref().map(|text| json_text("--value", text)).transpose()?;
            saga.signal_call(SagaSignalInput { step, value: value.as_deref(), reject })?.reason(reason)
        }
        Command::Expire { saga, step, reason } => {
            post(format!("{BASE}/{}/expire", saga.id), &SagaExpireInput { step })?.reason(reason)
        }
        Command::Abort { saga, reason } => {
            let response = client.send(saga.abort_call()?.reason(reason)).await?;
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
        Command::Retry { options, .. } => return retry_waiting(&client, output, &options).await,
        Command::Erase { saga, reason } => {
            return erase_one(&client, output, &format!("{BASE}/{}", saga.id), reason).await;
        }
        Command::Resolve { saga, outcome, note, step } => {
            post(format!("{BASE}/{}/resolve", saga.id), &SagaResolveInput { outcome, note, step })?
        }
    };
    show(output, &client.send(call).await?)
}

fn require_completed(response: &Answer) -> Result<(), Failure> {
    match response.json::<SagaView>()?.status.parse() {
        Ok(SagaStatus::Completed) => Ok(()),
        Ok(SagaStatus::Compensated) => Err(Failure::Reported(Exit::Failed)),
        _ => Err(Failure::Reported(Exit::Unknown)),
    }
}
