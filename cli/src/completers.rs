//! Names for shell completion. They come from the cluster, if it answers fast enough.

use std::ffi::OsStr;
use std::time::Duration;

use clap::Parser;
use clap_complete::CompletionCandidate;
use hub_types::cluster::ClusterView;
use hub_types::message::MessagePage;
use hub_types::saga::SagaPage;
use hub_types::schedule::SchedulePage;
use hub_types::service::ServicePage;
use hub_types::topic::TopicPage;
use message_hub_client::Call;
use serde::de::DeserializeOwned;

use super::args::ClientArgs;
use crate::commands::context::file::Contexts;

/// How long the shell may wait.
const COMPLETION_TIMEOUT: Duration = Duration::from_millis(700);
/// The options that say which cluster to ask.
const CONNECTION_OPTIONS: &[&str] = &["--url", "--token", "--ca-file", "--context"];

#[derive(Parser)]
struct Connection {
    #[command(flatten)]
    client: ClientArgs,
}

/// Names of services.
pub(crate) fn services(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let items = fetch::<ServicePage>("/api/v1/services?limit=500").into_iter().flat_map(|page| page.items);
    candidates(prefix, items.map(|service| (service.name, service.delivery.mode)))
}

/// Names of topics.
pub(crate) fn topics(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let items = fetch::<TopicPage>("/api/v1/topics?limit=500").into_iter().flat_map(|page| page.items);
    candidates(prefix, items.map(|topic| (topic.name, topic.created_at.to_string())))
}

/// Names of schedules.
pub(crate) fn schedules(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let items = fetch::<SchedulePage>("/api/v1/schedules?limit=500").into_iter().flat_map(|page| page.items);
    candidates(prefix, items.map(|schedule| (schedule.name, schedule.message.message_type)))
}

/// Ids of open sagas.
pub(crate) fn sagas(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let items = fetch::<SagaPage>("/api/v1/sagas?limit=50").into_iter().flat_map(|page| page.items);
    candidates(prefix, items.map(|saga| (saga.id.to_string(), saga.status)))
}

/// Ids of dead letters.
pub(crate) fn dead_letters(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let items = fetch::<MessagePage>("/api/v1/dead-letters?limit=50").into_iter().flat_map(|page| page.items);
    candidates(prefix, items.map(|message| (message.id.to_string(), message.target_service.to_string())))
}

/// Ids of nodes.
pub(crate) fn nodes(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let nodes = fetch::<ClusterView>("/api/v1/cluster").into_iter().flat_map(|cluster| cluster.nodes);
    candidates(prefix, nodes.map(|node| (node.id.to_string(), node.rest_url)))
}

/// Names of contexts.
pub(crate) fn contexts(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let contexts = Contexts::load().unwrap_or_default();
    let names = contexts.contexts.into_keys().filter(|name| has_prefix(name, prefix));
    names.map(CompletionCandidate::new).collect()
}

fn has_prefix(name: &str, prefix: &OsStr) -> bool {
    prefix.to_str().is_some_and(|prefix| name.starts_with(prefix))
}

/// Each item is a name and its help text.
fn candidates(prefix: &OsStr, items: impl Iterator<Item = (String, String)>) -> Vec<CompletionCandidate> {
    let matching = items.filter(|(name, _)| has_prefix(name, prefix));
    matching.map(|(name, help)| CompletionCandidate::new(name).help(Some(help.into()))).collect()
}

/// `None` if there is no response in time.
fn fetch<T: DeserializeOwned>(path: &str) -> Option<T> {
    let words = connection_args(std::env::args().skip_while(|word| word != "--").skip(1));
    let client = Connection::try_parse_from(words).ok()?.client.client().ok()?.within(COMPLETION_TIMEOUT);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(client.send(Call::get(path))).ok()?.json().ok()
}

/// The name of the program, and the words of a command line that say which cluster to ask.
fn connection_args(mut words: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept = vec![words.next().unwrap_or_default()];
    while let Some(word) = words.next() {
        if CONNECTION_OPTIONS.contains(&word.as_str()) {
            kept.push(word);
            kept.extend(words.next());
        } else if word.split_once('=').is_some_and(|(name, _)| CONNECTION_OPTIONS.contains(&name)) {
            kept.push(word);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_that_the_line_names_is_asked() {
        let line = "message-hub services get --url http://a:1 --output json --context=b ch";
        let kept = connection_args(line.split(' ').map(ToOwned::to_owned));
        assert_eq!(kept, ["message-hub", "--url", "http://a:1", "--context=b"]);
    }
}
