//! `apply`: has the hub check a manifest, shows the difference, and makes the changes.

use std::collections::BTreeSet;
use std::path::Path;

use futures::future::join_all;
use hub_core::access::RuleValues;
use hub_core::ownership::Fields as _;
use hub_devtools::pluralize;
use hub_types::enums::ServiceMode;
use hub_types::service::{BacklogView, RegisteredView};
use hub_types::shell::printable;
use message_hub_client::{Answer, Call, Client, Error};
use serde_json::json;

use super::author::{self, Author};
use super::file::{self, Manifest};
use super::plan::{self, ChangeAction, DesiredService, PlannedChange, ResourceKind};
use super::registry::Registry;
use super::{CONCURRENT_CALLS, preview, prune, secrets};
use crate::args::ClientArgs;
use crate::name_use::read_backlog;
use crate::yaml::Parsed;
use crate::{Exit, Failure, Output, arg_parsers, output};

/// Make services, topics, subscriptions, schedules and access rules match a YAML file.
#[derive(Debug, clap::Args)]
#[command(after_help = "To start a file from what is registered: message-hub export > hub.yaml")]
pub(crate) struct Args {
    /// The manifest; - reads standard input.
    #[arg(long, short = 'f', value_name = "FILE|-", value_hint = clap::ValueHint::FilePath)]
    file: String,
    /// Check the file and show the difference, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Also remove what carries the file's label, but is not in the file.
    #[arg(long)]
    prune: bool,
    /// Also change what carries the label of another manifest, and give it this file's.
    #[arg(long)]
    take_over: bool,
    /// Prune without a question.
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let invalid = |error: String| Failure::Usage(format!("{}: {error}", args.file));
    let text = arg_parsers::file_or_stdin_up_to(&args.file, file::MAX_BYTES)?;
    let Parsed { value: mut manifest, warnings } = Manifest::parse(&text).map_err(invalid)?;
    let folder = Path::new(&args.file).parent().unwrap_or_else(|| Path::new(""));
    for (name, service) in &mut manifest.services {
        secrets::resolve(&mut service.settings, folder)
            .map_err(|error| invalid(format!("services.{name}.{error}")))?;
    }
    for warning in warnings {
        output::note(&format!("warning: {}: {warning}", args.file));
    }

    let client = args.client.client()?;
    let registry = Registry::read(&client).await?;
    let author = Author { label: manifest.label.as_deref(), take_over: args.take_over };
    let previews = preview::all(&client, &args.file, &manifest, author, &registry).await?;
    let mut changes = plan::upserts(&manifest, author, &previews, &registry).map_err(invalid)?;
    let upserts = changes.len();
    if args.prune {
        changes.extend(prune::deletions(&manifest, &registry).map_err(invalid)?);
    }
    let is_pruning = changes.len() > upserts;

    show(args.client.output(), &changes)?;
    changes
        .iter()
        .skip(upserts)
        .filter(|change| change.action == ChangeAction::Update)
        .for_each(warn_that_it_stays);
    warn_of_unused_rules(&manifest, &registry);
    warn_of_overridden_rules(&manifest, &registry);
    warn_of_refused_runs(&manifest, &previews.services, &registry, &changes);
    warn_of_names_in_use(&client, &changes).await;

    let deletions: Vec<_> = changes.iter().filter(|change| change.action == ChangeAction::Delete).collect();
    for change in
        deletions.iter().filter(|change| matches!(change.kind, ResourceKind::Service | ResourceKind::Topic))
    {
        require_unused(&client, change).await?;
    }
    let leftovers = if args.prune { Vec::new() } else { describe_leftovers(&manifest, &registry) };
    for leftover in &leftovers {
        output::note(&format!("warning: {leftover}"));
    }

    if changes.is_empty() {
        output::note(match (&manifest.label, leftovers.is_empty()) {
            (Some(_), true) => "no changes: the hub matches the file",
            (Some(_), false) => "no changes: the hub has everything in the file, and more",
            (None, _) => {
                "no changes: the hub has everything in the file. To find what was removed from a file, give it a `label`"
            }
        });
    } else if args.dry_run {
        output::note(&format!("dry run: {} not applied", pluralize(changes.len(), "change")));
    } else {
        if is_pruning && !args.yes {
            confirm_pruning()?;
        }
        pause_while_subscribing(&client, &manifest, &registry, &mut changes).await;
        execute(&client, &changes).await?;
    }
    Ok(())
}

fn show(output: Output, changes: &[PlannedChange]) -> Result<(), Failure> {
    if !output.is_table() {
        return output.rows(&[], &[], &json!(changes));
    }
    changes.iter().try_for_each(|change| output::print(printable(&change.to_string()).as_bytes()))
}

/// What was removed from the file, and stays in effect without `--prune`. Only a label shows that.
fn describe_leftovers(manifest: &Manifest, registry: &Registry) -> Vec<String> {
    if manifest.label.is_none() {
        return Vec::new();
    }

    let describe = |PlannedChange { kind, name, .. }| {
        format!("the {kind} {name} is no longer in the file, but stays in effect. To remove it, add --prune")
    };
    match prune::deletions(manifest, registry) {
        Ok(deletions) => deletions.into_iter().map(describe).collect(),
        Err(obstacle) => vec![format!("what was removed from the file stays in effect, and {obstacle}")],
    }
}

fn warn_that_it_stays(PlannedChange { kind, name, .. }: &PlannedChange) {
    let command = match kind {
        ResourceKind::Subscription => format!("topics unsubscribe {}", name.replace('/', " ")),
        ResourceKind::Schedule => format!("schedules delete {name}"),
        _ => format!("access delete {name}"),
    };
    output::note(&format!(
        "warning: the {kind} {name} stays, without the values of this file, because its service or an operator has set it, \
         too. To end it: message-hub {command}"
    ));
}

/// A rule may come before its service, but one with a misspelt name protects nothing.
fn warn_of_unused_rules(manifest: &Manifest, registry: &Registry) {
    for name in manifest.access.keys() {
        let is_declared = manifest.services.contains_key(name) || manifest.topics.contains(name);
        if !is_declared && !registry.services.contains_key(name) && !registry.topics.contains_key(name) {
            output::note(&format!("warning: access.{name}: no service or topic has this name yet"));
        }
    }
}

/// The hub has no dry run for rules, which would say this.
fn warn_of_overridden_rules(manifest: &Manifest, registry: &Registry) {
    for (name, rule) in &manifest.access {
        let Some(old) = registry.access.get(name) else { continue };
        let given = RuleValues::from(rule.clone());

        for field in author::operator_fields(old) {
            let mut applied = given.clone();
            applied.copy(&field, &old.rule.clone().into());
            if applied != given {
                output::note(&format!(
                    "warning: access.{name}: `{field}` does not apply as given: an operator overrides it. To end \
                     that: message-hub access unset {name} {field}"
                ));
            }
        }
    }
}

/// A schedule that stays as it is needs no call, so nothing refuses it if its target stops taking its type.
fn warn_of_refused_runs(
    manifest: &Manifest,
    services: &[DesiredService],
    registry: &Registry,
    changes: &[PlannedChange],
) {
    for (name, schedule) in &registry.schedules {
        let is_changed = changes
            .iter()
            .any(|change| change.kind == ResourceKind::Schedule && change.name == name.as_str());
        let is_declared = manifest.schedules.contains_key(name);
        let has_declared_target =
            services.iter().any(|desired| schedule.target_service().as_ref() == Some(&desired.service.name));

        if !is_changed
            && (is_declared || has_declared_target)
            && let Err(cause) = plan::check_message_type(schedule, services, registry)
        {
            output::note(&format!("warning: the schedule {name}: {cause}"));
        }
    }
}

/// Only the hub knows whether the work under the name of a new topic is meant for a service, and creating one
/// has no dry run.
async fn warn_of_names_in_use(client: &Client, changes: &[PlannedChange]) {
    let is_new_topic =
        |change: &&PlannedChange| change.kind == ResourceKind::Topic && change.action == ChangeAction::Create;
    let has_work =
        |backlog: BacklogView| backlog.depth > 0 || backlog.dead_letters > 0 || backlog.open_sagas > 0;

    for PlannedChange { name, .. } in changes.iter().filter(is_new_topic) {
        if read_backlog(client, name).await.is_ok_and(has_work) {
            output::note(&format!(
                "warning: messages or sagas wait for {name}. The hub refuses the new topic, unless they are the publications of a \
                 deleted one. To publish them, first run: message-hub topics create {name} --force"
            ));
        }
    }
}

/// Publications that wait for a topic's return go out with its first subscription. A pause keeps them for the
/// others, too.
async fn pause_while_subscribing(
    client: &Client,
    manifest: &Manifest,
    registry: &Registry,
    changes: &mut [PlannedChange],
) {
    let topics: BTreeSet<_> =
        manifest.services.values().flat_map(|entry| entry.subscriptions.keys()).collect();

    for topic in topics {
        if registry.topics.get(topic).is_some_and(|topic| topic.paused || !topic.subscriptions.is_empty()) {
            continue;
        }

        let prefix = format!("{topic}/");
        let mut subscriptions = changes
            .iter_mut()
            .filter(|change| change.kind == ResourceKind::Subscription && change.name.starts_with(&prefix));
        let (Some(first), Some(last)) = (subscriptions.next(), subscriptions.next_back()) else { continue };

        if read_backlog(client, topic.as_str()).await.is_ok_and(|backlog| backlog.depth > 0) {
            output::note(&format!(
                "publications wait for {topic}, so it is paused until all subscriptions exist. If this command stops before \
                 that, run it again, and then: message-hub services resume {topic}"
            ));
            first.calls.insert(0, Call::put(format!("/api/v1/services/{topic}/pause")));
            last.calls.push(Call::put(format!("/api/v1/services/{topic}/resume")));
        }
    }
}

async fn require_unused(client: &Client, change: &PlannedChange) -> Result<(), Failure> {
    let PlannedChange { kind, name, .. } = change;
    let BacklogView { depth, open_sagas, .. } = read_backlog(client, name).await?;
    let (cause, cure) = if open_sagas > 0 {
        (
            format!("{} may still need it", pluralize(open_sagas, "open saga")),
            "wait for their end; to see them: message-hub sagas list".to_owned(),
        )
    } else if depth > 0 {
        (
            format!("it has {}", pluralize(usize::try_from(depth).unwrap_or(usize::MAX), "open message")),
            format!(
                "wait for their delivery, or cancel them and discard strict dead letters; to see them: message-hub messages list --target {name}"
            ),
        )
    } else {
        return Ok(());
    };

    output::note(&format!(
        "error: the {kind} {name} cannot be pruned: {cause}. Nothing was changed\ncure: {cure}"
    ));
    Err(Failure::Reported(Exit::Refused))
}

fn confirm_pruning() -> Result<(), Failure> {
    if !output::can_prompt() {
        return Err(Failure::Usage(
            "without a terminal, --prune needs --yes. Nothing was changed".to_owned(),
        ));
    }
    if output::confirm("Apply these changes, and remove what is marked with -?")? {
        return Ok(());
    }
    Err(output::report_declined())
}

async fn execute(client: &Client, changes: &[PlannedChange]) -> Result<(), Failure> {
    // No registration depends on another, so they can share the cluster's writes.
    let is_registration = |change: &PlannedChange| {
        change.kind == ResourceKind::Service && change.action != ChangeAction::Delete
    };
    let runs = changes.chunk_by(|one, next| is_registration(one) && is_registration(next));

    let mut has_changed = false;
    for together in runs.flat_map(|run| run.chunks(CONCURRENT_CALLS)) {
        let results = join_all(together.iter().map(|change| execute_one(client, change))).await;
        has_changed |= results.iter().any(|(answers, _)| !answers.is_empty());

        let mut failure = None;
        for (change, (answers, error)) in together.iter().zip(results) {
            for answer in answers.iter().filter(|_| change.kind == ResourceKind::Service) {
                if has_generated_secret(answer)? {
                    let name = &change.name;
                    output::note(&format!(
                        "{name} has no signing_secret in the file; to get one: message-hub services secret rotate {name}"
                    ));
                }
            }
            failure = failure.or_else(|| Some((change, error?)));
        }

        match failure {
            None => {}
            Some((_, error)) if !has_changed => return Err(error.into()),
            Some((PlannedChange { kind, name, .. }, error)) => {
                output::print_failure(&error.into());
                output::note(&format!(
                    "stopped at the {kind} {name}. The changes before it are applied; run the command again for the rest"
                ));
                return Err(Failure::Reported(Exit::Partial));
            }
        }
    }
    output::note(&format!("applied {}", pluralize(changes.len(), "change")));
    Ok(())
}

/// Makes the calls of a change until one fails.
async fn execute_one(client: &Client, change: &PlannedChange) -> (Vec<Answer>, Option<Error>) {
    let mut answers = Vec::new();
    for call in &change.calls {
        // With a reason, the audit log records registrations, too.
        match client.send(call.clone().reason(Some("message-hub apply".to_owned()))).await {
            Ok(answer) => answers.push(answer),
            Err(error) => return (answers, Some(error)),
        }
    }
    (answers, None)
}

/// Whether the hub has made a secret that the service needs to verify deliveries.
fn has_generated_secret(response: &Answer) -> Result<bool, Error> {
    // The response to a removal is empty.
    let registered: Option<RegisteredView> = response.json()?;
    Ok(registered
        .is_some_and(|one| one.secret.is_some() && one.service.delivery.mode == ServiceMode::Push.into_str()))
}
