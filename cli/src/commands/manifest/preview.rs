//! Asks the hub what it would make of the entries of a manifest, which also checks them.

use futures::future::OptionFuture;
use futures::{StreamExt as _, stream};
use hub_core::id::{ScheduleName, ServiceName};
use hub_types::enums::{ServiceMode, SettingOwner};
use hub_types::service::{InstanceView, RegisteredView, Setting};
use hub_types::topic::SubscriptionView;
use message_hub_client::{Answer, Call, Client, Error, push_query};
use serde::Deserialize;
use serde_json::{Value, json};

use super::author::{Author, has_weight_of};
use super::entry::RegisteredService;
use super::file::{Manifest, ServiceEntry, SubscriptionFilters};
use super::plan::{DesiredSchedule, DesiredService, Previews, subscription_body, subscription_path};
use super::registry::Registry;
use super::{CONCURRENT_CALLS, Fields};
use crate::commands::schedules;
use crate::output;

const REGISTER: &str = "/api/v1/services/register";

/// Prints the hub's warnings. Before an error, it names the place in the `file`.
pub(super) async fn all(
    client: &Client,
    file: &str,
    manifest: &Manifest,
    author: Author<'_>,
    registry: &Registry,
) -> Result<Previews, Error> {
    let mut previews = Previews::default();
    let checks = manifest.services.iter().map(|(name, entry)| async move {
        // A service that the file only subscribes gets no owner from it, even if it is new.
        let owner = (!manifest.only_subscribes(name, registry)).then_some(author);
        let is_missing = !registry.services.contains_key(name);
        let check =
            (owner.is_some() || is_missing).then(|| check_service(client, name, entry, owner, !is_missing));
        (name, entry, owner.is_none() && is_missing, OptionFuture::from(check).await)
    });
    let mut checks = stream::iter(checks).buffered(CONCURRENT_CALLS);

    while let Some((name, entry, is_implied, checked)) = checks.next().await {
        let locate = |_: &Error| output::note(&format!("{file}: services.{name}:"));
        if is_implied {
            output::note(&format!(
                "warning: services.{name}: it is not registered, so the file registers it to subscribe it"
            ));
        }
        if let Some(checked) = checked {
            let desired = checked.and_then(|checked| service(name, entry, checked, registry));
            previews.services.push(desired.inspect_err(locate)?);
        }

        for (topic, filters) in &entry.subscriptions {
            if registry.subscription(topic, name).is_some() {
                let preview = subscription(client, topic, name, filters, author).await.inspect_err(locate)?;
                previews.subscriptions.insert((topic.clone(), name.clone()), preview);
            }
        }
    }

    for (name, fields) in &manifest.schedules {
        let preview = schedule(client, name, fields.clone(), author, registry).await;
        previews
            .schedules
            .push(preview.inspect_err(|_| output::note(&format!("{file}: schedules.{name}:")))?);
    }
    Ok(previews)
}

/// The call that registers a service, and the hub's answer to its dry run.
async fn check_service(
    client: &Client,
    name: &ServiceName,
    entry: &ServiceEntry,
    author: Option<Author<'_>>,
    exists: bool,
) -> Result<(Call, Answer), Error> {
    let mut fields = entry.settings.clone();
    fields.insert("name".to_owned(), json!(name));
    fields.extend(author.and_then(|author| author.label).map(|label| ("label".to_owned(), label.into())));
    let body = Value::from(fields).to_string();

    let path =
        |author: Option<Author<'_>>| author.map_or_else(|| REGISTER.to_owned(), |one| one.path(REGISTER));
    let registration = Call::post(path(author)).json(body.clone());
    let mut dry_run = path(author.map(|author| author.previewing(exists)));
    push_query(&mut dry_run, "dry_run", "true");

    Ok((registration, client.send(Call::post(dry_run).json(body)).await?))
}

fn service(
    name: &ServiceName,
    entry: &ServiceEntry,
    (registration, response): (Call, Answer),
    registry: &Registry,
) -> Result<DesiredService, Error> {
    /// A [`RegisteredView`] whose service keeps its JSON.
    #[derive(Deserialize)]
    struct Preview {
        service: RegisteredService,
    }

    let old = registry.services.get(name);
    let Preview { mut service } = response.json()?;
    for warning in response.json::<RegisteredView>()?.warnings {
        output::note(&format!("warning: services.{name}: {warning}"));
    }
    if let Some(old) = old {
        warn_of_unowned_resets(old, &service);
    }

    if let Some(ids) = entry.instance_ids() {
        service
            .view
            .instances
            .retain(|one| ids.contains(&one.id) || has_weight_of(one, SettingOwner::Operator));
        for InstanceView { id, .. } in service.view.instances.iter().filter(|one| !ids.contains(&one.id)) {
            output::note(&format!(
                "warning: services.{name}: the instance {id} stays, because an operator has set its weight. To remove it: \
                 message-hub services deregister {name} --instance {id}"
            ));
        }
    } else if let Some(old) = old.filter(|_| service.has_mode(ServiceMode::Push)) {
        // Instances that came or went since the registry was read are no change of this file.
        let previewed = |id: &str| service.view.instances.iter().find(|new| new.id == id);
        service.view.instances =
            old.view.instances.iter().map(|old| previewed(&old.id).unwrap_or(old).clone()).collect();
    }
    Ok(DesiredService { registration, service })
}

/// A setting from before the upgrade to 0.6 may be a worker's or an operator's, and not one that was removed
/// from the file.
fn warn_of_unowned_resets(old: &RegisteredService, new: &RegisteredService) {
    let is_reset = |name: &&str| {
        let has_owner = old.owner(name).is_some() || new.owner(name).is_some();
        !has_owner && old.value(name) != new.value(name)
    };
    let reset: Vec<_> = Setting::ALL.iter().map(|setting| setting.name()).filter(is_reset).collect();

    // Once a registration or a manifest owns any, these are only defaults that follow from other changes.
    let is_claimed = old.owners().any(|(_, owner)| owner != SettingOwner::Operator.into_str());
    if !is_claimed && !reset.is_empty() {
        output::note(&format!(
            "warning: services.{}: the file resets settings that have no owner yet: {}. To keep one, add it to the \
             file, set it with `services limit`, or let the service register again",
            new.name,
            reset.join(", ")
        ));
    }
}

async fn subscription(
    client: &Client,
    topic: &ServiceName,
    service: &ServiceName,
    filters: &SubscriptionFilters,
    author: Author<'_>,
) -> Result<SubscriptionView, Error> {
    let mut body = subscription_body(filters, author.label);
    body["dry_run"] = true.into();
    let call =
        Call::put(author.previewing(true).path(subscription_path(topic, service))).json(body.to_string());

    let preview: SubscriptionView = client.send(call).await?.json()?;
    for warning in &preview.warnings {
        output::note(&format!("warning: services.{service}.subscriptions.{topic}: {warning}"));
    }
    Ok(preview)
}

async fn schedule(
    client: &Client,
    name: &ScheduleName,
    mut fields: Fields,
    author: Author<'_>,
    registry: &Registry,
) -> Result<DesiredSchedule, Error> {
    fields.insert("label".to_owned(), json!(author.label));
    let body = Value::from(fields).to_string();
    let path = format!("/api/v1/schedules/{name}");

    let previewing = author.previewing(registry.schedules.contains_key(name));
    let dry_run = previewing.path(format!("{path}?dry_run=true&allow_unregistered=true"));
    let response = client.send(Call::put(dry_run).json(body.clone())).await?;
    schedules::print_warnings(&response.json()?);
    Ok(DesiredSchedule { schedule: response.json()?, put: Call::put(author.path(path)).json(body) })
}
