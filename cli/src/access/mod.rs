//! `access`: says who may send to a service or a topic, and who may subscribe.

mod suggest;

use std::collections::BTreeMap;

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use hub_types::access::{AccessMode, AccessRule, AccessRuleItem, AllowedSender, DenialCount};
use message_hub_client::{Call, Client, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use super::args::ClientArgs;
use super::pages::read_all;
use super::{Failure, arg_parsers, completers, output, unregistered};

const RULE_TITLES: [&str; 5] = ["NAME", "MODE", "SERVICE", "MAY", "TYPES"];

/// Say who may send to a service or a topic, and who may subscribe.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print rules that allow the stored traffic, as a file for `apply`.
    Suggest(suggest::Args),
    /// List all rules.
    List,
    /// Show the rule of a service or a topic.
    Get(RuleName),
    /// Create or replace a rule. In all patterns, * stands for any characters.
    Set(SetArgs),
    /// Delete a rule, and so allow everyone.
    Delete(RuleName),
    /// Show what rules have refused, or would have.
    Denials {
        /// How far back.
        #[arg(long, default_value = "24h", value_parser = ["15m", "1h", "24h"])]
        range: String,
        /// Only those to or from this service or topic.
        #[arg(long, value_name = "NAME")]
        service: Option<ServiceName>,
    },
}

#[derive(Debug, clap::Args)]
struct RuleName {
    /// The service or the topic.
    #[arg(add = ArgValueCompleter::new(completers::services))]
    name: ServiceName,
}

#[derive(Debug, clap::Args)]
struct SetArgs {
    #[command(flatten)]
    name: RuleName,
    /// A sender, and the types that it may send, such as 'shop=order.*,refund'; repeat it. Without any, all
    /// may send.
    #[arg(long = "sender", value_name = "SERVICE[=TYPES]")]
    senders: Vec<String>,
    /// Nobody may send.
    #[arg(long, conflicts_with = "senders")]
    no_senders: bool,
    /// A service that may subscribe to the topic; separate several by commas, or repeat it. Without any, all
    /// may.
    #[arg(long = "subscriber", value_name = "SERVICE")]
    subscribers: Vec<String>,
    /// Nobody may subscribe.
    #[arg(long, conflicts_with = "subscribers")]
    no_subscribers: bool,
    /// Refuse nothing: only count what the rule does not allow.
    #[arg(long)]
    report: bool,
}

impl SetArgs {
    fn rule(&self) -> AccessRule {
        let list = |given: &[String]| arg_parsers::split_list(given).into_iter().map(str::to_owned).collect();
        let sender = |text: &String| {
            let (service, types) = text.split_once('=').unzip();
            AllowedSender {
                service: service.unwrap_or(text).trim().to_owned(),
                message_types: types.map(|types| list(&[types.to_owned()])),
            }
        };

        AccessRule {
            senders: (self.no_senders || !self.senders.is_empty())
                .then(|| self.senders.iter().map(sender).collect()),
            subscribers: (self.no_subscribers || !self.subscribers.is_empty())
                .then(|| list(&self.subscribers)),
            mode: if self.report { AccessMode::Report } else { AccessMode::Enforce },
            label: None,
        }
    }
}

/// This path serves topics, too.
pub(crate) fn rule_path(name: &ServiceName) -> String {
    format!("/api/v1/services/{name}/access")
}

pub(crate) async fn read_rules(client: &Client) -> Result<BTreeMap<ServiceName, AccessRule>, Error> {
    let items: Vec<AccessRuleItem> = read_all(client, "/api/v1/access").await?;
    Ok(items.into_iter().map(|item| (item.name, item.rule)).collect())
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    let show = |name, rule: AccessRule| output.rows(&RULE_TITLES, &rule_rows(name, &rule), &json!(rule));

    match &args.command {
        Command::Suggest(args) => suggest::run(&client, output, args).await,
        Command::List => {
            let rules = read_rules(&client).await?;
            let rows: Vec<_> = rules.iter().flat_map(|(name, rule)| rule_rows(name, rule)).collect();
            let items: Vec<_> = rules.into_iter().map(|(name, rule)| AccessRuleItem { name, rule }).collect();
            output.rows(&RULE_TITLES, &rows, &json!(items))
        }
        Command::Get(RuleName { name }) => show(name, client.send(Call::get(rule_path(name))).await?.json()?),
        Command::Set(set) => {
            let name = &set.name.name;
            let rule = set.rule();

            // There may be none. It is read only for a warning.
            let old = client.send(Call::get(rule_path(name))).await.and_then(|response| response.json()).ok();
            let response = client.send(Call::put(rule_path(name)).json(json!(rule).to_string())).await?;

            for action in old.map(|old| opened_actions(&old, &rule)).unwrap_or_default() {
                output::note(&format!("warning: the old rule said who may {action}; now everyone may"));
            }
            unregistered::check(&client, name).await;
            show(name, response.json()?)
        }
        Command::Delete(RuleName { name }) => {
            client.send(Call::delete(rule_path(name))).await?;
            output::note(&format!("deleted the rule of {name}: everyone is allowed"));
            Ok(())
        }
        Command::Denials { range, service } => {
            let denials = read_denials(&client, range, service.as_ref()).await?;
            let row = |DenialCount { denial, count }: &DenialCount| {
                let result = if denial.is_enforced() { "refused" } else { "reported" };
                vec![count.to_string(), result.to_owned(), denial.to_string()]
            };
            output.rows(
                &["COUNT", "RESULT", "DENIAL"],
                &denials.iter().map(row).collect::<Vec<_>>(),
                &json!(denials),
            )
        }
    }
}

/// What everyone may do because the new rule leaves out a list of the old one.
fn opened_actions(old: &AccessRule, new: &AccessRule) -> Vec<&'static str> {
    let lists = [
        ("send", old.senders.is_some() && new.senders.is_none()),
        ("subscribe", old.subscribers.is_some() && new.subscribers.is_none()),
    ];
    lists.into_iter().filter_map(|(action, is_opened)| is_opened.then_some(action)).collect()
}

/// Says what the counts cover, because people enforce a rule once the list is empty.
async fn read_denials(
    client: &Client,
    range: &str,
    service: Option<&ServiceName>,
) -> Result<Vec<DenialCount>, Error> {
    #[derive(Deserialize)]
    struct DenialStats {
        #[serde(default)]
        denials: Vec<DenialCount>,
        coverage: Value,
    }

    let filter = service.map(|name| format!("&service={name}")).unwrap_or_default();
    let DenialStats { denials, coverage } =
        client.send(Call::get(format!("/api/v1/stats?range={range}{filter}"))).await?.json()?;
    let nodes = coverage["nodes"].as_array().into_iter().flatten();

    for node in nodes.clone().filter(|node| node["error"].is_string()) {
        output::note(&format!("warning: the denials of node {} are missing", node["id"]));
    }
    if coverage["truncated"] == true {
        output::note("warning: a node has seen more flows or denials than it keeps");
    }
    if let Some(since) =
        nodes.map(|node| &node["started_at"]).chain([&coverage["start"]]).filter_map(Value::as_str).max()
    {
        output::note(&format!("the nodes have counted denials since {since}"));
    }
    Ok(denials)
}

/// One row for each entry of the rule.
fn rule_rows(name: &ServiceName, rule: &AccessRule) -> Vec<Vec<String>> {
    let row = |service: &str, may: &str, types: &str| {
        [name.as_str(), rule.mode.as_str(), service, may, types].map(str::to_owned).to_vec()
    };
    let sender_row = |sender: &AllowedSender| {
        let types = sender.message_types.as_ref().map(|types| types.join(", "));
        row(&sender.service, "send", types.as_deref().unwrap_or("*"))
    };

    let mut rows = match rule.senders.as_deref() {
        None => vec![row("*", "send", "*")],
        Some([]) => vec![row("(nobody)", "send", "")],
        Some(senders) => senders.iter().map(sender_row).collect(),
    };
    match rule.subscribers.as_deref() {
        None => {}
        Some([]) => rows.push(row("(nobody)", "subscribe", "")),
        Some(subscribers) => rows.extend(subscribers.iter().map(|service| row(service, "subscribe", ""))),
    }
    rows
}
