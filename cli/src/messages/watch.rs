//! `messages watch`: shows changes of messages as they happen. The API has no call that waits for them, so this command polls.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::backoff::Backoff;
use hub_core::id::MessageId;
use hub_core::time::Timestamp;
use message_hub_client::{Call, Client, Error, MessageStatus, MessageView, push_query};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::Filter;
use crate::watch::{Outage, is_transient};
use crate::{Exit, Failure, Output, output, time_args};

/// The shortest and the longest interval between two polls.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(4);
/// Messages in a page, and the most pages in one poll.
const PAGE_SIZE: &str = "50";
const MAX_PAGES: usize = 20;
/// Maximum number of messages that are looked up by id at a time.
const MAX_LOOKUPS: usize = 20;
/// The most messages that are remembered.
const MAX_TRACKED: usize = 10_000;

/// Follow a message until its end, or show messages as they come and change.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With an id, it ends when the message does: exit code 0 if it was delivered, 1 if it was not. \
Otherwise it shows the newest messages first, then every change, until interrupted. It asks the hub every 0.5 to 4 seconds, so \
it may miss a state that lasts for a moment only."
)]
pub(super) struct Watch {
    /// Only this message.
    #[arg(conflicts_with_all = ["status", "target", "sender", "message_type", "correlation_id"])]
    id: Option<MessageId>,
    #[command(flatten)]
    filter: Filter,
}

/// A page whose messages keep the node's text, which the JSON formats print.
#[derive(Deserialize)]
struct RawPage {
    items: Vec<Box<RawValue>>,
    #[serde(default)]
    next_cursor: Option<String>,
}

/// What is compared to find out whether a message has changed.
#[derive(Clone, PartialEq, Eq)]
struct WatchedState {
    status: MessageStatus,
    retry_count: u32,
    is_open: bool,
}

impl From<&MessageView<'_>> for WatchedState {
    fn from(message: &MessageView<'_>) -> Self {
        Self { status: message.status.clone(), retry_count: message.retry_count, is_open: message.is_open() }
    }
}

/// The messages that were already shown.
#[derive(Default)]
struct ChangeTracker {
    /// Whether the first poll is over.
    started: bool,
    /// Messages older than this one are not shown, unless they were shown before.
    oldest: Option<MessageId>,
    states: BTreeMap<MessageId, WatchedState>,
}

impl ChangeTracker {
    /// Whether this state has not been shown yet.
    fn update(&mut self, id: MessageId, state: WatchedState) -> bool {
        if self.oldest.is_some_and(|oldest| id < oldest) && !self.states.contains_key(&id) {
            return false;
        }
        let changed = self.states.insert(id, state.clone()) != Some(state);
        while self.states.len() > MAX_TRACKED {
            self.states.pop_first();
            self.oldest = self.states.keys().next().copied();
        }
        changed
    }

    /// Open messages that are not among `seen`.
    fn missing(&self, seen: &[MessageId]) -> Vec<MessageId> {
        let open = self.states.iter().filter(|(id, state)| state.is_open && !seen.contains(id));
        open.map(|(id, _)| *id).take(MAX_LOOKUPS).collect()
    }
}

impl Watch {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        let mut tracker = ChangeTracker::default();
        let mut outage = Outage::default();
        let mut backoff = Backoff::new(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        loop {
            let polled = match self.id {
                Some(id) => fetch_message(client, id).await.map(|item| vec![item]),
                None => self.poll(client, &mut tracker).await,
            };
            let items = match polled {
                Err(error) if tracker.started && is_transient(&error) => {
                    if let Some(notice) = outage.on_failure(&error) {
                        output::note(&notice);
                    }
                    Vec::new()
                }
                polled => {
                    outage.on_success();
                    polled?
                }
            };
            let mut changed = false;
            for item in items.iter().rev() {
                let message = parse(item)?;
                let is_new = !tracker.states.contains_key(&message.id);
                if tracker.update(message.id, WatchedState::from(&message)) {
                    changed = true;
                    show(client, output, item, &message, is_new).await?;
                }
                if self.id.is_some() && !message.is_open() {
                    let delivered = message.status == MessageStatus::Delivered;
                    return if delivered { Ok(()) } else { Err(Failure::Reported(Exit::Failed)) };
                }
            }
            if self.id.is_none() && output::is_stdout_closed() {
                return Ok(());
            }
            if !tracker.started {
                tracker.oldest = tracker.states.keys().next().copied();
                tracker.started = true;
            }
            if changed {
                backoff.reset();
            } else {
                backoff.advance();
            }
            tokio::time::sleep(backoff.current()).await;
        }
    }

    /// The newest messages, back to the first one that is known, and the current state of other known ones that were open.
    async fn poll(&self, client: &Client, tracker: &mut ChangeTracker) -> Result<Vec<Box<RawValue>>, Error> {
        let mut first = self.filter.path();
        push_query(&mut first, "limit", PAGE_SIZE);
        let mut path = first.clone();
        let mut items = Vec::new();
        let mut seen = Vec::new();
        for _ in 0..MAX_PAGES {
            let page: RawPage = client.send(Call::get(path)).await?.json()?;
            for item in &page.items {
                let message = parse(item)?;
                seen.push(message.id);
            }
            items.extend(page.items);
            let is_enough = !tracker.started && !items.is_empty();
            let meets_known = seen.iter().any(|id| tracker.states.contains_key(id));
            let Some(cursor) = page.next_cursor.filter(|_| !is_enough && !meets_known) else { break };
            path = first.clone();
            push_query(&mut path, "cursor", &cursor);
        }
        for id in tracker.missing(&seen) {
            match fetch_message(client, id).await {
                // It has ended since the last poll, and the store has deleted it.
                Err(Error::Refused(problem)) if problem.status == 404 => {
                    tracker.states.remove(&id);
                }
                item => items.push(item?),
            }
        }
        Ok(items)
    }
}

async fn fetch_message(client: &Client, id: MessageId) -> Result<Box<RawValue>, Error> {
    client.send(Call::get(format!("/api/v1/messages/{id}"))).await?.json()
}

fn parse(item: &RawValue) -> Result<MessageView<'static>, Error> {
    serde_json::from_str(item.get()).map_err(|source| Error::Answer { source })
}

/// When a message reached its state, if it says so. One that was shown before may be `pending` again after a replay, and does not
/// say since when.
fn reported_change_time(message: &MessageView<'_>, is_new: bool) -> Option<Timestamp> {
    use MessageStatus as S;
    match message.status {
        S::Held | S::Pending => is_new.then_some(message.created_at),
        S::Delivering => None,
        S::Retrying => {
            let attempt = message.last_attempt()?;
            Some(attempt.started_at.plus(Duration::from_millis(attempt.duration_ms.into())))
        }
        S::Delivered | S::DeadLetter | S::Cancelled | S::Expired | S::Discarded | S::Unknown(_) => {
            message.processed_at
        }
    }
}

/// The time of the last change: now, unless the hub knows better.
async fn changed_at(client: &Client, message: &MessageView<'_>, is_new: bool) -> Timestamp {
    let mut at = reported_change_time(message, is_new);
    if at.is_none()
        && is_new
        && message.status == MessageStatus::Retrying
        && let Ok(whole) = fetch_message(client, message.id).await
        && let Ok(whole) = parse(&whole)
    {
        at = reported_change_time(&whole, is_new);
    }
    at.unwrap_or_else(time_args::now)
}

async fn show(
    client: &Client,
    output: Output,
    item: &RawValue,
    message: &MessageView<'_>,
    is_new: bool,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(&item.get().to_owned().into());
    }
    let at = changed_at(client, message, is_new).await;
    let MessageView { id, status, target_service, message_type, error_message, .. } = message;
    let error = error_message.as_deref().filter(|_| *status != MessageStatus::Delivered).unwrap_or_default();
    let line = format!("{at}  {status:<11}  {id}  {target_service}  {message_type}  {error}");
    output::print(output::printable(&line).replace('\n', " ").trim_end().as_bytes())
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::get;
    use serde_json::json;

    use super::*;
    use crate::testing::message;

    fn state(status: &str, retry_count: u32) -> WatchedState {
        let message = message(&json!({"status": status, "retry_count": retry_count}));
        WatchedState::from(&serde_json::from_str::<MessageView<'_>>(&message).unwrap())
    }

    fn id(number: u8) -> MessageId {
        format!("00000000-0001-7000-8000-0000000000{number:02}").parse().unwrap()
    }

    #[test]
    fn each_change_is_shown_once() {
        let mut tracker = ChangeTracker::default();
        assert!(tracker.update(id(5), state("pending", 0)));
        assert!(!tracker.update(id(5), state("pending", 0)));
        assert!(tracker.update(id(5), state("retrying", 1)));
        tracker.oldest = Some(id(5));
        assert!(!tracker.update(id(4), state("delivered", 0)), "it was there before");
        assert!(tracker.update(id(6), state("delivered", 0)));
        assert_eq!(tracker.missing(&[]), [id(5)]);
        assert!(tracker.missing(&[id(5)]).is_empty());
    }

    /// The result of `work`, with a client of this hub.
    async fn with_client<T>(hub: Router, work: impl AsyncFnOnce(Client) -> T) -> T {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let options = message_hub_client::Options {
            urls: vec![url],
            token: None,
            timeout: Duration::from_secs(60),
            authorities: None,
        };
        let client = options.build().unwrap();
        tokio::select! {
            served = axum::serve(listener, hub).into_future() => panic!("{served:?}"),
            result = work(client) => result,
        }
    }

    #[tokio::test]
    async fn an_older_message_has_the_time_of_its_last_change() {
        let attempts = json!([{
            "number": 1, "node": 1, "outcome": "failed", "started_at": "2026-11-23T08:05:00Z", "duration_ms": 500,
        }]);
        let whole = message(&json!({"status": "retrying", "attempts": attempts}));
        let hub =
            Router::new().route(&format!("/api/v1/messages/{}", id(5)), get(move || async move { whole }));
        let cases = [
            (message(&json!({"status": "pending"})), "2026-11-23T08:00:00.000Z"),
            (
                message(&json!({"status": "delivered", "processed_at": "2026-11-23T08:01:00Z"})),
                "2026-11-23T08:01:00.000Z",
            ),
            (message(&json!({"status": "retrying"})), "2026-11-23T08:05:00.500Z"),
        ];
        with_client(hub, async |client| {
            for (message, expected) in cases {
                let message: MessageView<'_> = serde_json::from_str(&message).unwrap();
                assert_eq!(changed_at(&client, &message, true).await.to_string(), expected);
            }
        })
        .await;
        let again: MessageView<'_> = serde_json::from_str(&message(&json!({"status": "pending"}))).unwrap();
        assert_eq!(reported_change_time(&again, false), None, "it was replayed just now");
    }

    #[tokio::test]
    async fn a_message_that_was_deleted_does_not_end_the_watch() {
        let hub = Router::new().route("/api/v1/messages", get(|| async { r#"{"items":[]}"# }));
        let filter =
            Filter { status: None, target: None, sender: None, message_type: None, correlation_id: None };
        let watch = Watch { id: None, filter };
        let mut tracker = ChangeTracker { started: true, ..ChangeTracker::default() };
        assert!(tracker.update(id(5), state("pending", 0)));
        let polled = with_client(hub, async |client| watch.poll(&client, &mut tracker).await.unwrap()).await;
        assert!(polled.is_empty() && tracker.states.is_empty());
    }
}
