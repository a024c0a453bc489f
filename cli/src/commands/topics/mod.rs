//! `topics`: creates topics, and subscribes services to them.

mod backfill;

use std::collections::BTreeMap;

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use hub_types::topic::{SubscriptionPatch, SubscriptionView, TopicView};
use hyper::StatusCode;
use message_hub_client::{Answer, Call};
use serde_json::json;

use crate::args::ClientArgs;
use crate::output::{self, Column, joined, optional};
use crate::pages::PageArgs;
use crate::{Failure, Output, arg_parsers, completers, name_use, owners};

const BASE: &str = "/api/v1/topics";

const LIST: &[Column<TopicView>] = &[
    ("TOPIC", |topic| topic.name.clone()),
    ("PAUSED", |topic| topic.paused.to_string()),
    ("SUBSCRIBERS", |topic| joined(topic.subscriptions.iter().map(|one| &one.service))),
];

const ITEM: &[Column<TopicView>] = &[
    ("topic", |topic| topic.name.clone()),
    ("label", |topic| optional(topic.label.as_ref())),
    ("paused", |topic| topic.paused.to_string()),
    ("created", |topic| topic.created_at.to_string()),
];

const SUBSCRIPTIONS: &[Column<SubscriptionView>] = &[
    ("SUBSCRIBER", |one| one.service.clone()),
    ("TYPES", |one| if one.message_types.is_empty() { "*".to_owned() } else { joined(&one.message_types) }),
    ("METADATA", |one| {
        joined(one.metadata.iter().map(|(name, values)| format!("{name}={}", values.join("|"))))
    }),
    ("SET BY", |one| owners::describe(one.owners.as_ref())),
];

/// Create topics, and subscribe services to them.
#[derive(Debug, clap::Args)]
#[command(after_help = "To publish: message-hub messages send --topic TOPIC --type TYPE --content JSON")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a topic. A repeat changes nothing.
    Create {
        #[command(flatten)]
        name: TopicName,
        /// Create it even if work waits for a service of this name. Those messages are then published.
        #[arg(long)]
        force: bool,
    },
    /// List topics.
    List(PageArgs),
    /// Show a topic and its subscriptions.
    Get(TopicName),
    /// Delete a topic with its subscriptions.
    Delete {
        #[command(flatten)]
        name: TopicName,
        /// Delete it even if its subscribers have not got all publications.
        #[arg(long)]
        force: bool,
        /// Delete it without a question.
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Subscribe a service to a topic, or change the filters that you name.
    ///
    /// With the scope cluster:admin, these filters override those of a manifest and of the service itself,
    /// until you give them back with `topics unset`.
    Subscribe {
        #[command(flatten)]
        name: SubscriptionName,
        /// Only this type of message, in which * stands for any characters; separate several by commas, or
        /// repeat it.
        #[arg(long = "type", value_name = "PATTERN")]
        types: Vec<String>,
        /// Only with this entry of the metadata; repeat a name to allow several values.
        #[arg(long, value_name = "NAME=VALUE", value_parser = parse_entry)]
        metadata: Vec<(String, String)>,
        #[command(flatten)]
        backfill: backfill::Args,
    },
    /// Give back filters that you have set; those of a manifest or of the service apply again.
    #[command(after_help = "Example:\n  message-hub topics unset orders audit message_types metadata.region")]
    Unset {
        #[command(flatten)]
        name: SubscriptionName,
        /// message_types, metadata, metadata.NAME, or subscribed to leave the subscription to its other
        /// owners.
        #[arg(required = true, value_name = "FIELD")]
        fields: Vec<String>,
    },
    /// End the subscription of a service.
    Unsubscribe(SubscriptionName),
}

#[derive(Debug, clap::Args)]
struct TopicName {
    /// The topic.
    #[arg(add = ArgValueCompleter::new(completers::topics))]
    topic: ServiceName,
}

impl TopicName {
    fn path(&self) -> String {
        format!("{BASE}/{}", self.topic)
    }

    fn path_with(&self, force: bool) -> String {
        format!("{}{}", self.path(), if force { "?force=true" } else { "" })
    }
}

#[derive(Debug, clap::Args)]
struct SubscriptionName {
    #[command(flatten)]
    topic: TopicName,
    /// The subscriber.
    #[arg(add = ArgValueCompleter::new(completers::services))]
    service: ServiceName,
}

impl SubscriptionName {
    fn path(&self) -> String {
        format!("{}/subscriptions/{}", self.topic.path(), self.service)
    }
}

fn parse_entry(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("must be NAME=VALUE, such as region=eu")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    match args.command {
        Command::Create { name, force } => {
            show(output, &client.send(Call::put(name.path_with(force))).await?)
        }
        Command::Get(name) => show(output, &client.send(Call::get(name.path())).await?),
        Command::List(page) => {
            let mut path = BASE.to_owned();
            page.push(&mut path);
            output.page(&client.send(Call::get(path)).await?.body, LIST)
        }
        Command::Delete { name, force, yes } => {
            let topic = &name.topic;
            name_use::warn_of_schedules(&client, topic.as_str()).await;
            if !yes
                && output::can_prompt()
                && !output::confirm(&format!("Delete {topic} with all its subscriptions?"))?
            {
                return Err(output::report_declined());
            }
            client.send(Call::delete(name.path_with(force))).await?;
            output::note(&format!("deleted {topic}. Copies that exist are still delivered"));
            Ok(())
        }
        Command::Subscribe { name, types, metadata, backfill } => {
            let body = json!(backfill.add_to(filters(&types, metadata)));
            let response = client.send(Call::patch(name.path()).json(body.to_string())).await?;

            let subscription = show_subscription(output, &response)?;
            backfill::report(&client, &name, subscription, response.status == StatusCode::CREATED).await
        }
        Command::Unset { name, fields } => {
            let body = owners::unset_patch(fields.iter().map(String::as_str));
            show_subscription(output, &client.send(Call::patch(name.path()).json(body)).await?).map(drop)
        }
        Command::Unsubscribe(name) => {
            client.send(Call::delete(name.path())).await?;
            output::note(&format!("unsubscribed {}. Copies that exist are still delivered", name.service));
            Ok(())
        }
    }
}

fn filters(types: &[String], entries: Vec<(String, String)>) -> SubscriptionPatch {
    let mut metadata = BTreeMap::<_, Option<Vec<_>>>::new();
    for (name, value) in entries {
        metadata.entry(name).or_default().get_or_insert_default().push(value);
    }

    SubscriptionPatch {
        message_types: (!types.is_empty())
            .then(|| arg_parsers::split_list(types).into_iter().map(str::to_owned).collect()),
        metadata: (!metadata.is_empty()).then_some(metadata),
        ..SubscriptionPatch::default()
    }
}

fn show_subscription(output: Output, response: &Answer) -> Result<SubscriptionView, Failure> {
    let subscription: SubscriptionView = response.json()?;
    output.list(std::slice::from_ref(&subscription), SUBSCRIPTIONS, &response.json()?)?;
    owners::print_warnings(&subscription.warnings);
    Ok(subscription)
}

fn show(output: Output, response: &Answer) -> Result<(), Failure> {
    output.item(&response.body, ITEM)?;
    if !output.is_table() {
        return Ok(());
    }
    let TopicView { name, subscriptions, .. } = response.json()?;
    if subscriptions.is_empty() {
        output::note(&format!(
            "nobody gets its publications yet: message-hub topics subscribe {name} SERVICE"
        ));
    }
    output::print_list(&subscriptions, SUBSCRIPTIONS)?;

    for SubscriptionView { service, .. } in subscriptions.iter().filter(|one| one.denied) {
        output::note(&format!(
            "an access rule keeps the publications from {service}: message-hub access get {name}"
        ));
    }
    subscriptions.iter().filter_map(backfill::describe).for_each(|line| output::note(&line));
    Ok(())
}
