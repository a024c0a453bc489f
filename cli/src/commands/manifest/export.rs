//! `export`: writes the registry as a manifest.

use hub_core::access::AccessRule;
use hub_core::registry::Instance;
use hub_types::enums::{HealthCheckKind, SettingOwner};
use hub_types::service::InstanceView;
use serde_json::{Value, json};

use super::author::has_weight_of;
use super::file::{Manifest, ServiceEntry};
use super::registry::Registry;
use super::secrets;
use crate::args::ClientArgs;
use crate::{Failure, output};

/// Print services, topics, subscriptions, schedules and access rules as a file for `apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "The file has no signing secrets, and (hidden) in place of the values of headers.")]
pub(crate) struct Args {
    /// Only what carries this label.
    #[arg(long)]
    label: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let registry = Registry::read(&args.client.client()?).await?;
    let mut manifest = to_manifest(&registry, args.label);
    if let Some(hidden) = registry
        .schedules
        .values()
        .find(|one| one.view.contents_hidden && manifest.schedules.contains_key(&one.name))
    {
        return Err(Failure::Usage(format!(
            "the token may not read the message of the schedule {}: it needs messages:admin",
            hidden.name
        )));
    }
    leave_out_inexact(&mut manifest, &registry)?;
    if let Some(label) = manifest.label.as_ref().filter(|_| manifest.is_empty()) {
        return Err(Failure::Usage(format!(
            "nothing carries the label {label}; without --label, everything is exported"
        )));
    }
    let output = args.client.output();
    if !output.is_table() {
        return output.rows(&[], &[], &json!(manifest));
    }
    output::print(serde_saphyr::to_string(&manifest).map_err(Failure::failed)?.as_bytes())
}

/// Leaves out what a manifest would change. A file with a label must be whole, because `--prune` would remove
/// what it lacks.
pub(super) fn leave_out_inexact(manifest: &mut Manifest, registry: &Registry) -> Result<(), Failure> {
    let mut left_out = Vec::new();
    let is_exported = |label: &Option<String>| manifest.label.is_none() || *label == manifest.label;
    for (name, _) in
        registry.services.iter().filter(|(_, one)| one.is_inexact && is_exported(&one.view.label))
    {
        manifest.owners.remove(name.as_str());
        left_out.extend(manifest.services.remove(name).map(|_| format!("the service {name}")));
    }
    for (name, _) in registry.schedules.iter().filter(|(_, schedule)| schedule.is_inexact) {
        left_out.extend(manifest.schedules.remove(name).map(|_| format!("the schedule {name}")));
    }

    for what in left_out {
        let cause =
            "a manifest would change its content or metadata, such as a very long number; make that a string";
        if manifest.label.is_some() {
            return Err(Failure::Usage(format!("{what} cannot be exported: {cause}")));
        }
        output::note(&format!("warning: {what} is left out: {cause}"));
    }
    Ok(())
}

pub(super) fn to_manifest(registry: &Registry, label: Option<String>) -> Manifest {
    let is_selected = |own: &Option<String>| label.is_none() || *own == label;
    let topics = registry.topics.iter().filter(|(_, topic)| is_selected(&topic.label));
    let mut manifest =
        Manifest { topics: topics.map(|(name, _)| name.clone()).collect(), ..Manifest::default() };
    for (name, service) in registry.services.iter().filter(|(_, service)| is_selected(&service.view.label)) {
        let mut settings = service.exported_settings(registry);
        secrets::hide(&mut settings);
        // Instances that send heartbeats register themselves.
        if !service.view.instances.is_empty()
            && service.view.health_check.kind != HealthCheckKind::Ttl.into_str()
        {
            settings.insert(
                "instances".to_owned(),
                service.view.instances.iter().map(exported_instance).collect(),
            );
        }
        manifest.services.insert(name.clone(), ServiceEntry { settings, ..ServiceEntry::default() });

        let weights = service.view.instances.iter().filter_map(|instance| {
            Some((format!("instances.{}.weight", instance.id), weight_owner(instance)?.into_str().to_owned()))
        });
        add_owners(
            &mut manifest,
            name.to_string(),
            service.view.owners.clone().into_iter().flatten().chain(weights),
        );
    }
    for (topic, service, subscription) in registry.subscriptions().filter(|(.., one)| is_selected(&one.label))
    {
        // The service may belong to another manifest.
        let entry = manifest.services.entry(service.clone()).or_default();
        entry.subscriptions.insert(topic.clone(), subscription.into());

        let owners = subscription.owners.iter().flatten();
        let owners = owners.map(|(field, owner)| (format!("subscriptions.{topic}.{field}"), owner.clone()));
        add_owners(&mut manifest, service.to_string(), owners);
    }
    for (name, schedule) in
        registry.schedules.iter().filter(|(_, schedule)| is_selected(&schedule.view.label))
    {
        manifest.schedules.insert(name.clone(), schedule.settings());
        add_owners(
            &mut manifest,
            format!("schedules.{name}"),
            schedule.view.owners.clone().unwrap_or_default(),
        );
    }
    for (name, item) in registry.access.iter().filter(|(_, item)| is_selected(&item.rule.label)) {
        manifest.access.insert(name.clone(), AccessRule { label: None, ..item.rule.clone() });
        add_owners(&mut manifest, format!("access.{name}"), item.owners.clone().unwrap_or_default());
    }
    Manifest { label, ..manifest }
}

/// An instance as a manifest would name it, without a default weight that it does not own.
fn exported_instance(instance: &InstanceView) -> Value {
    let mut exported = json!({"id": instance.id, "url": instance.url});
    if instance.weight != Instance::DEFAULT_WEIGHT || has_weight_of(instance, SettingOwner::Manifest) {
        exported["weight"] = instance.weight.into();
    }
    exported
}

/// The owner whose weight applies.
fn weight_owner(instance: &InstanceView) -> Option<SettingOwner> {
    instance.weights.keys().filter_map(|owner| owner.parse().ok()).max()
}

fn add_owners(manifest: &mut Manifest, entry: String, owners: impl IntoIterator<Item = (String, String)>) {
    let mut owners = owners.into_iter().peekable();
    if owners.peek().is_some() {
        manifest.owners.entry(entry).or_default().extend(owners);
    }
}
