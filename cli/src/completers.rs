//! Names for shell completion. They come from the cluster, if it answers fast enough.

use std::ffi::OsStr;
use std::time::Duration;

use clap::Parser;
use clap_complete::CompletionCandidate;
use hub_types::cluster::{ClusterView, NodeView};
use message_hub_client::{Answer, Call};
use serde_json::Value;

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
    candidates("/api/v1/services?limit=500", "/items", prefix, "/name", "/delivery/mode")
}

/// Names of topics.
pub(crate) fn topics(prefix: &OsStr) -> Vec<CompletionCandidate> {
    candidates("/api/v1/topics?limit=500", "/items", prefix, "/name", "/created_at")
}

/// Names of schedules.
pub(crate) fn schedules(prefix: &OsStr) -> Vec<CompletionCandidate> {
    candidates("/api/v1/schedules?limit=500", "/items", prefix, "/name", "/message/message_type")
}

/// Ids of open sagas.
pub(crate) fn sagas(prefix: &OsStr) -> Vec<CompletionCandidate> {
    candidates("/api/v1/sagas?limit=50", "/items", prefix, "/id", "/status")
}

/// Ids of dead letters.
pub(crate) fn dead_letters(prefix: &OsStr) -> Vec<CompletionCandidate> {
    candidates("/api/v1/dead-letters?limit=50", "/items", prefix, "/id", "/target_service")
}

/// Ids of nodes.
pub(crate) fn nodes(prefix: &OsStr) -> Vec<CompletionCandidate> {
    let cluster = fetch("/api/v1/cluster").and_then(|response| response.json::<ClusterView>().ok());
    let candidate = |node: NodeView| {
        let id = node.id.to_string();
        has_prefix(&id, prefix).then(|| CompletionCandidate::new(id).help(Some(node.rest_url.into())))
    };

    cluster.into_iter().flat_map(|cluster| cluster.nodes).filter_map(candidate).collect()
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

/// The items of a list; none if there is no answer in time.
fn candidates(path: &str, items: &str, prefix: &OsStr, name: &str, help: &str) -> Vec<CompletionCandidate> {
    let response =
        fetch(path).and_then(|response| crate::output::parse(&response.body).ok()).unwrap_or_default();
    let items = response.pointer(items).and_then(Value::as_array).cloned().unwrap_or_default();
    let text = |item: &Value, pointer: &str| match item.pointer(pointer)? {
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    let candidates = items.iter().filter_map(|item| {
        let name = text(item, name).filter(|name| has_prefix(name, prefix))?;
        Some(CompletionCandidate::new(name).help(text(item, help).map(Into::into)))
    });
    candidates.collect()
}

fn fetch(path: &str) -> Option<Answer> {
    let words = connection_args(std::env::args().skip_while(|word| word != "--").skip(1));
    let client = Connection::try_parse_from(words).ok()?.client.client().ok()?.within(COMPLETION_TIMEOUT);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(client.send(Call::get(path))).ok()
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
