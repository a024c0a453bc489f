//! `queues`: shows, creates and empties the broker's queues directly. The hub also creates them itself when
//! it needs them.

use std::path::PathBuf;

use clap::Subcommand;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_node::broker::{coded_error, options};
use hub_node::config::{ServeFlags, file_name};
use hub_node::error::CodedError;
use hub_storage::rabbitmq::QueueKind;
use hub_storage::rabbitmq::admin::{Admin, ServiceQueues};
use hub_types::enums::ServiceMode;
use hub_types::service::ServiceView;
use message_hub_client::Client;
use serde_json::{Value, json};

use super::config;
use crate::args::ClientArgs;
use crate::pages::read_all;
use crate::{Exit, Failure, Output, output};

/// See, make and empty the queues of the broker at RABBITMQ_URL.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    /// Configuration file [default: message-hub.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "MESSAGE_HUB_CONFIG", hide_env_values = true, value_parser = file_name(), global = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the queues of services, and their content.
    List {
        /// The services [default: all that are registered, as a node lists them].
        services: Vec<ServiceName>,
    },
    /// Create the queues of services in advance. A repeat changes nothing.
    Setup {
        /// The services [default: all that are registered, as a node lists them].
        services: Vec<ServiceName>,
    },
    /// Empty a service's queue. No message is lost: within half a minute, the hub publishes everything again
    /// that still has to be delivered.
    Purge {
        /// The service.
        service: ServiceName,
        /// Empty the dead-letter queue instead. The hub keeps the dead letters themselves.
        #[arg(long)]
        dead_letters: bool,
        /// Empty it. Without this flag, the command only says what it would do.
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let flags = ServeFlags { config: args.config, ..ServeFlags::default() };
    let loaded = config::load(&flags)?;
    let Some(options) = options(&loaded.config)? else {
        return Err(CodedError::new(code::CONFIG, "there is no broker: set RABBITMQ_URL").into());
    };
    let client = args.client.client()?;
    let printer = args.client.output();
    match args.command {
        Command::List { services } => {
            let services = selected_services(&client, services).await?;
            let mut admin = Admin::connect(options).await.map_err(coded_error)?;
            let mut found = Vec::new();
            for service in &services {
                found.push(admin.inspect(service).await.map_err(coded_error)?);
            }
            admin.close().await;
            show(printer, &found)
        }
        Command::Setup { services } => {
            let services = selected_services(&client, services).await?;
            let mut admin = Admin::connect(options).await.map_err(coded_error)?;
            let mut made = Vec::new();
            for service in &services {
                made.push(admin.declare(service).await.map_err(coded_error)?);
            }
            admin.close().await;
            show(printer, &made)
        }
        Command::Purge { service, dead_letters, yes } => {
            let mut admin = Admin::connect(options).await.map_err(coded_error)?;
            let kind = if dead_letters { QueueKind::DeadLetter } else { QueueKind::Work };
            let result = purge(&mut admin, printer, kind, &service, yes).await;
            admin.close().await;
            result
        }
    }
}

/// Empties a queue, or says how many messages that would remove.
async fn purge(
    admin: &mut Admin,
    printer: Output,
    kind: QueueKind,
    service: &ServiceName,
    yes: bool,
) -> Result<(), Failure> {
    let found = admin.inspect(service).await.map_err(coded_error)?;
    let (queue, depth) = match kind {
        QueueKind::Work => (found.work_name, found.work),
        QueueKind::DeadLetter => (found.dead_name, found.dead),
    };
    let messages = match depth {
        Some(_) if yes => admin.purge(kind, service).await.map_err(coded_error)?,
        other => other.map(|depth| depth.messages),
    };
    let Some(messages) = messages else {
        output::note(&format!("{queue}: there is no such queue"));
        return Err(Failure::Reported(Exit::Refused));
    };
    let rows = [vec![queue.clone(), messages.to_string(), if yes { "yes" } else { "no" }.to_owned()]];
    let document = json!({ "queue": queue, "messages": messages, "purged": yes });
    printer.rows(&["QUEUE", "MESSAGES", "PURGED"], &rows, &document)?;
    if yes {
        return Ok(());
    }
    output::note("nothing was changed: repeat it with --yes to do it");
    Err(Failure::Reported(Exit::Refused))
}

/// The services that were named, or all that have queues.
async fn selected_services(client: &Client, named: Vec<ServiceName>) -> Result<Vec<ServiceName>, Failure> {
    if !named.is_empty() {
        return Ok(named);
    }
    let services: Vec<ServiceView> = read_all(client, "/api/v1/services?limit=500").await?;
    let pushed = services.into_iter().filter(|service| service.delivery.mode == ServiceMode::Push.into_str());
    pushed.map(|service| service.name.parse().map_err(Failure::failed)).collect()
}

fn show(printer: Output, queues: &[ServiceQueues]) -> Result<(), Failure> {
    let titles = ["SERVICE", "QUEUE", "MESSAGES", "CONSUMERS", "DEAD-LETTER QUEUE", "MESSAGES"];
    let count = |count: Option<u32>| count.map_or_else(|| "no queue".to_owned(), |count| count.to_string());
    let row = |one: &ServiceQueues| {
        vec![
            one.service.to_string(),
            one.work_name.clone(),
            count(one.work.as_ref().map(|depth| depth.messages)),
            count(one.work.as_ref().map(|depth| depth.consumers)),
            one.dead_name.clone(),
            count(one.dead.as_ref().map(|depth| depth.messages)),
        ]
    };
    let document = |one: &ServiceQueues| {
        json!({
            "service": one.service.as_str(),
            "queue": one.work_name,
            "messages": one.work.as_ref().map(|depth| depth.messages),
            "consumers": one.work.as_ref().map(|depth| depth.consumers),
            "dead_letter_queue": one.dead_name,
            "dead_letters": one.dead.as_ref().map(|depth| depth.messages),
        })
    };
    let rows: Vec<Vec<String>> = queues.iter().map(row).collect();
    printer.rows(&titles, &rows, &Value::Array(queues.iter().map(document).collect()))
}
