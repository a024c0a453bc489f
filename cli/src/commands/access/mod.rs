//! `access`: says who may send to a service or a topic, and who may subscribe.

mod suggest;

use std::collections::BTreeMap;

use clap::{ArgGroup, Subcommand};
use clap_complete::ArgValueCompleter;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_types::access::{AccessMode, AccessRule, AccessRuleItem, AllowedSender, DenialCount, RuleValues};
use hub_types::stats::StatsView;
use message_hub_client::{Answer, Call, Client, Error};
use serde_json::{Value, json};

use crate::args::ClientArgs;
use crate::output::Column;
use crate::pages::read_all;
use crate::{Failure, Output, arg_parsers, completers, output, owners, unregistered};

const RULE_TITLES: [&str; 6] = ["NAME", "MODE", "SERVICE", "MAY", "TYPES", "SET BY"];
const DENIALS: &[Column<DenialCount>] = &[
    ("COUNT", |counted| counted.count.to_string()),
    ("RESULT", |counted| if counted.denial.is_enforced() { "refused" } else { "reported" }.to_owned()),
    ("DENIAL", |counted| counted.denial.to_string()),
];

/// Say who may send to a service or a topic, and who may subscribe.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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
    /// Create a rule, or replace the lists that you name. In all patterns, * stands for any characters.
    ///
    /// These override the lists of a manifest, until you give them back with `access unset`.
    Set(SetArgs),
    /// Give back fields that an operator has set; those of a manifest apply again, or else no limit.
    Unset {
        #[command(flatten)]
        name: RuleName,
        /// The fields.
        #[arg(required = true, value_name = "FIELD", value_parser = ["senders", "subscribers", "mode"])]
        fields: Vec<String>,
    },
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
#[command(group(ArgGroup::new("fields").required(true).multiple(true)))]
struct SetArgs {
    #[command(flatten)]
    name: RuleName,
    /// A sender, and the types that it may send, such as 'shop=order.*,refund'; repeat it for each
    /// sender.
    #[arg(long = "sender", group = "fields", value_name = "SERVICE[=TYPES]")]
    senders: Vec<String>,
    /// Nobody may send.
    #[arg(long, group = "fields", conflicts_with = "senders")]
    no_senders: bool,
    /// A service that may subscribe to the topic; separate several by commas, or repeat it.
    #[arg(long = "subscriber", group = "fields", value_name = "SERVICE")]
    subscribers: Vec<String>,
    /// Nobody may subscribe.
    #[arg(long, group = "fields", conflicts_with = "subscribers")]
    no_subscribers: bool,
    /// Refuse nothing: only count what the rule does not allow.
    #[arg(long, group = "fields")]
    report: bool,
    /// Refuse what the rule does not allow, as a new rule does.
    #[arg(long, group = "fields", conflicts_with = "report")]
    enforce: bool,
}

impl SetArgs {
    fn values(&self) -> RuleValues {
        let list = |given: &[String]| arg_parsers::split_list(given).into_iter().map(str::to_owned).collect();
        let sender = |text: &String| {
            let (service, types) = text.split_once('=').unzip();
            AllowedSender {
                service: service.unwrap_or(text).trim().to_owned(),
                message_types: types.map(|types| list(&[types.to_owned()])),
            }
        };

        RuleValues {
            senders: (self.no_senders || !self.senders.is_empty())
                .then(|| self.senders.iter().map(sender).collect()),
            subscribers: (self.no_subscribers || !self.subscribers.is_empty())
                .then(|| list(&self.subscribers)),
            mode: if self.report {
                Some(AccessMode::Report)
            } else {
                self.enforce.then_some(AccessMode::Enforce)
            },
        }
    }

    async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        let name = &self.name.name;
        let values = self.values();
        let old: AccessRule = match client.send(Call::get(rule_path(name))).await {
            Err(Error::Refused(problem)) if problem.code == code::NO_ACCESS_RULE.to_string() => {
                AccessRule::default()
            }
            response => response?.json()?,
        };
        // Either guess could harm: one leaves the name open, and the other refuses traffic.
        if old.mode == AccessMode::Report && values.mode.is_none() {
            return Err(Failure::Usage(format!(
                "the rule of {name} only reports: add --report to keep that, or --enforce"
            )));
        }

        let response = client.send(Call::patch(rule_path(name)).json(json!(values).to_string())).await?;
        for (service, action) in dropped_entries(&old, &values) {
            output::note(&format!("warning: {service} is no longer listed among those who may {action}"));
        }
        unregistered::check(client, name).await;
        show_changed(output, &response)
    }
}

/// This path serves topics, too.
pub(crate) fn rule_path(name: &ServiceName) -> String {
    format!("/api/v1/services/{name}/access")
}

pub(crate) async fn read_items(client: &Client) -> Result<Vec<AccessRuleItem>, Error> {
    read_all(client, "/api/v1/access?limit=1000").await
}

async fn read_rules(client: &Client) -> Result<BTreeMap<ServiceName, AccessRule>, Error> {
    Ok(read_items(client).await?.into_iter().map(|item| (item.name, item.rule)).collect())
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();

    match &args.command {
        Command::Suggest(args) => suggest::run(&client, output, args).await,
        Command::List => {
            let items = read_items(&client).await?;
            output.rows(&RULE_TITLES, &items.iter().flat_map(rule_rows).collect::<Vec<_>>(), &json!(items))
        }
        Command::Get(RuleName { name }) => {
            let rule: Value = client.send(Call::get(rule_path(name))).await?.json()?;
            // Only the list says who has set a rule.
            let items = if output.is_table() { read_items(&client).await? } else { Vec::new() };
            let rows: Vec<_> = items.iter().filter(|item| item.name == *name).flat_map(rule_rows).collect();
            output.rows(&RULE_TITLES, &rows, &rule)
        }
        Command::Set(set) => set.run(&client, output).await,
        Command::Unset { name: RuleName { name }, fields } => {
            let body = owners::unset_patch(fields.iter().map(String::as_str));
            show_changed(output, &client.send(Call::patch(rule_path(name)).json(body)).await?)
        }
        Command::Delete(RuleName { name }) => {
            client.send(Call::delete(rule_path(name))).await?;
            output::note(&format!("deleted the rule of {name}: everyone is allowed"));
            Ok(())
        }
        Command::Denials { range, service } => {
            let denials = read_denials(&client, range, service.as_ref()).await?;
            output.list(&denials, DENIALS, &json!(denials))
        }
    }
}

fn show_changed(output: Output, response: &Answer) -> Result<(), Failure> {
    let item: AccessRuleItem = response.json()?;
    owners::print_warnings(&item.warnings);
    output.rows(&RULE_TITLES, &rule_rows(&item), &json!(item.rule))
}

/// The patterns of the old rule that a new list leaves out, each with what it allowed.
fn dropped_entries<'a>(old: &'a AccessRule, new: &RuleValues) -> Vec<(&'a str, &'static str)> {
    let senders = old.senders.iter().flatten().map(|sender| sender.service.as_str());
    let senders = senders
        .filter(|old| new.senders.as_ref().is_some_and(|new| new.iter().all(|new| new.service != *old)));
    let subscribers = old.subscribers.iter().flatten();
    let subscribers =
        subscribers.filter(|old| new.subscribers.as_ref().is_some_and(|new| !new.contains(old)));

    senders
        .map(|service| (service, "send"))
        .chain(subscribers.map(|service| (service.as_str(), "subscribe")))
        .collect()
}

/// Says what the counts cover, because people enforce a rule once the list is empty.
async fn read_denials(
    client: &Client,
    range: &str,
    service: Option<&ServiceName>,
) -> Result<Vec<DenialCount>, Error> {
    let filter = service.map(|name| format!("&service={name}")).unwrap_or_default();
    let StatsView { denials, coverage, .. } =
        client.send(Call::get(format!("/api/v1/stats?range={range}{filter}"))).await?.json()?;

    for node in coverage.nodes.iter().filter(|node| node.error.is_some()) {
        output::note(&format!("warning: the denials of node {} are missing", node.id));
    }
    if coverage.truncated {
        output::note("warning: a node has seen more flows or denials than it keeps");
    }
    let since = coverage.nodes.iter().filter_map(|node| node.started_at).fold(coverage.start, Ord::max);
    output::note(&format!("the nodes have counted denials since {since}"));
    Ok(denials)
}

/// One row for each entry of the rule.
fn rule_rows(AccessRuleItem { name, rule, owners, .. }: &AccessRuleItem) -> Vec<Vec<String>> {
    let row = |service: &str, may: &str, types: &str| {
        let field = if may == "send" { "senders" } else { "subscribers" };
        let mut owners = owners.clone().unwrap_or_default();
        owners.retain(|name, _| name == field || name == "mode");
        let set_by = owners::describe(Some(&owners));
        [name.as_str(), rule.mode.into_str(), service, may, types, &set_by].map(str::to_owned).to_vec()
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
