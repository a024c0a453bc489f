//! `cluster`: the state of the cluster, and the changes that operators make.

mod recover;
mod status;
mod upgrade;

use clap::{Subcommand, ValueEnum};
use clap_complete::ArgValueCompleter;
use hub_core::error::code;
use hub_types::cluster::{
    ClusterView, DrainInput, NodeView, QuorumView, ResumeView, TransferInput, TransferView,
};
use message_hub_client::{Call, Client, Error, push_query};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

pub(crate) use self::status::is_restored;
use crate::args::ClientArgs;
use crate::output::{self, Column, Output};
use crate::{Exit, Failure, completers};

/// Show and operate the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the groups' leaders, and how far each node is behind.
    Status,
    /// List the nodes.
    Members,
    /// Take a node out of traffic: it hands over its leaderships and takes no new work.
    Drain(OneNode),
    /// Let a drained node take work again.
    Undrain(OneNode),
    /// Hand the leadership of a group to another node.
    TransferLeader {
        /// The group.
        #[arg(long, value_enum)]
        group: Group,
        /// The new leader [default: the most up-to-date node].
        #[arg(long, value_name = "ID", value_parser = parse_node_id, add = ArgValueCompleter::new(completers::nodes))]
        to: Option<u64>,
    },
    /// Remove a node for good. It cannot join again with its data. A live node hands over its leaderships
    /// first.
    Remove {
        /// The node.
        #[arg(value_name = "ID", value_parser = parse_node_id, add = ArgValueCompleter::new(completers::nodes))]
        node: u64,
    },
    /// Make a stopped node a cluster of one, after a majority is lost or data is damaged.
    Recover(recover::Args),
    /// Show how far an upgrade is, or finish it.
    Upgrade {
        /// Let the nodes use the new version's formats. After that, no node can go back to the version
        /// before.
        #[arg(long)]
        finish: bool,
        /// Finish without a question, even if access rules then deny copies of topics.
        #[arg(long, short = 'y', requires = "finish")]
        yes: bool,
    },
    /// Start deliveries and health checks of a cluster that was restored from a backup, or acknowledge a data
    /// loss.
    Resume,
    /// Check whether a node can stop without the loss of the majority. Exit code 3 if not.
    Quorum {
        /// The node [default: the first that answers].
        #[arg(long, value_name = "ID", value_parser = parse_node_id, add = ArgValueCompleter::new(completers::nodes))]
        without: Option<u64>,
    },
}

#[derive(Debug, clap::Args)]
struct OneNode {
    /// The node [default: the one you ask].
    #[arg(value_name = "ID", value_parser = parse_node_id, add = ArgValueCompleter::new(completers::nodes))]
    id: Option<u64>,
}

fn parse_node_id(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_| "a node has a number, which `message-hub cluster status` shows")
}

/// A replicated group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Group {
    /// Services and settings.
    Control,
    /// Messages.
    Messages,
}

impl From<Group> for message_hub_client::Group {
    fn from(group: Group) -> Self {
        match group {
            Group::Control => Self::Control,
            Group::Messages => Self::Messages,
        }
    }
}

const PATH: &str = "/api/v1/cluster";

const MEMBERS: &[Column<NodeView>] = &[
    ("NODE", |node| node.id.to_string()),
    ("ROLE", |node| node.role.clone()),
    ("LIVE", |node| node.live.to_string()),
    ("DRAINING", |node| node.draining.to_string()),
    ("VERSION", |node| node.version.clone()),
    ("REST", |node| node.rest_url.clone()),
    ("RAFT", |node| node.raft_addr.clone()),
];

const TRANSFER: &[Column<TransferView>] =
    &[("group", |transfer| transfer.group.clone()), ("leader", |transfer| transfer.leader.to_string())];

const QUORUM: &[Column<QuorumView>] =
    &[("safe", |quorum| quorum.safe.to_string()), ("reason", |quorum| quorum.reason.clone())];

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    match args.command {
        Command::Status => status::run(&client, output).await,
        Command::Members => members(&client, output).await,
        Command::Drain(node) => {
            let node = set_traffic(&client, "drain", node.id, "takes no new work").await?;
            output::note(&format!("to let it work again: message-hub cluster undrain {node}"));
            Ok(())
        }
        Command::Undrain(node) => {
            set_traffic(&client, "undrain", node.id, "takes work again").await.map(drop)
        }
        Command::Recover(args) => recover::run(args, output).await,
        Command::Upgrade { finish: true, yes } => upgrade::finish(&client, yes).await,
        Command::Upgrade { finish: false, .. } => upgrade::show(&client, output).await,
        Command::Resume => resume(&client, output).await,
        Command::Remove { node } => {
            client.send(Call::delete(format!("{PATH}/members/{node}")).long()).await?;
            output::note(&format!(
                "removed node {node}. To let its machine join again as a new node: message-hub serve --rejoin --join HOST:PORT"
            ));
            Ok(())
        }
        Command::TransferLeader { group, to } => {
            let body = json!(TransferInput { group: group.into(), to });
            let call = Call::post(format!("{PATH}/transfer-leader")).json(body.to_string()).long();
            // Without a target, a repeat could move the leadership again.
            let client = if to.is_none() { client.once() } else { client };
            output.item(&client.send(call).await?.body, TRANSFER)
        }
        Command::Quorum { without } => quorum(&client, output, without).await,
    }
}

/// The cluster, as the first node that answers knows it.
pub(crate) async fn read(client: &Client) -> Result<ClusterView, Error> {
    client.send(Call::get(PATH)).await?.json()
}

async fn members(client: &Client, output: Output) -> Result<(), Failure> {
    /// Keeps the hub's text, which the JSON formats pass on.
    #[derive(Deserialize)]
    struct Members {
        nodes: Box<RawValue>,
    }

    let Members { nodes } = client.send(Call::get(PATH)).await?.json()?;
    output.page(&format!(r#"{{"items":{nodes}}}"#).into(), MEMBERS)
}

/// Takes a node out of traffic, or back. Returns its id.
async fn set_traffic(client: &Client, call: &str, node: Option<u64>, done: &str) -> Result<u64, Failure> {
    let node = resolve_node(client, node).await?;
    let body = json!(DrainInput { node_id: Some(node) }).to_string();
    client.send(Call::post(format!("{PATH}/{call}")).json(body).long()).await?;
    output::note(&format!("node {node} {done}"));
    Ok(node)
}

/// The named node, or the one at the first address. If that node does not answer, the command must not apply
/// to another one.
async fn resolve_node(client: &Client, node: Option<u64>) -> Result<u64, Failure> {
    if let Some(node) = node {
        return Ok(node);
    }
    let first = client.urls().first().map(|url| client.only(url.clone()));
    let response = first.as_ref().unwrap_or(client).send(Call::get(PATH)).await;
    let response = response.map_err(Failure::DefaultNode)?;
    Ok(response.json::<ClusterView>()?.node_id)
}

async fn resume(client: &Client, output: Output) -> Result<(), Failure> {
    let response = client.send(Call::post(format!("{PATH}/resume"))).await?;
    let ResumeView { resumed, data_loss_acknowledged, transactions_paused } = response.json()?;
    output::note(if resumed {
        "resumed: messages are delivered"
    } else if data_loss_acknowledged {
        "the data loss is acknowledged; stuck sagas stay stuck until you settle them"
    } else {
        "nothing to do: the cluster already delivers messages"
    });
    if transactions_paused {
        output::note(
            "transactions are paused: start their participants, then run `message-hub transactions resume`",
        );
    }
    output.result(&response.json()?)
}

async fn quorum(client: &Client, output: Output, without: Option<u64>) -> Result<(), Failure> {
    // It changes nothing, and its answer names the node, so any node may answer.
    let node = match without {
        Some(node) => node,
        None => read(client).await?.node_id,
    };
    let mut path = format!("{PATH}/quorum");
    push_query(&mut path, "without", &node.to_string());
    let response = match client.send(Call::get(path)).await {
        Err(Error::Refused(problem)) if problem.code == code::NO_NODE.to_string() => {
            let detail = format!("no node {node} belongs to the cluster; see `message-hub cluster members`");
            return Err(Failure::Usage(detail));
        }
        response => response?,
    };
    let QuorumView { safe, .. } = response.json()?;
    output.item(&response.body, QUORUM)?;
    if safe { Ok(()) } else { Err(Failure::Reported(Exit::Refused)) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use message_hub_client::Options;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn no_other_node_is_drained_in_place_of_one_that_does_not_answer() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = |node: &TcpListener| format!("http://{}", node.local_addr().unwrap()).parse().unwrap();
        let urls = vec![url(&silent), url(&other)];
        let options = Options { urls, token: None, timeout: Duration::from_secs(60), authorities: None };
        let client = options.build().unwrap();
        let hangs_up = async { while silent.accept().await.is_ok() {} };
        tokio::select! {
            () = hangs_up => panic!("nobody can call"),
            called = other.accept() => panic!("{called:?}"),
            drained = set_traffic(&client, "drain", None, "") => {
                let failure = drained.unwrap_err();
                assert_eq!(failure.exit(), Exit::Unreachable);
                assert!(matches!(failure, Failure::DefaultNode(_)), "{failure:?}");
            }
        }
    }
}
