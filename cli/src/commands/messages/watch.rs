//! `messages watch`: shows changes of messages as they happen. The API has no call that waits for them, so
//! this command polls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use hub_core::backoff::Backoff;
use hub_core::id::MessageId;
use hub_core::time::Timestamp;
use hub_types::shell::printable;
use message_hub_client::{Call, Client, Error, MessageStatus, MessageView, source};
use serde_json::value::RawValue;

use super::Filter;
use crate::watch::{Outage, is_transient};
use crate::{Exit, Failure, Output, output, pages, time_args};

/// The shortest and the longest interval between two polls.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(4);
/// The pause after a poll is at least this many times as long as the poll, so that a watch takes little of a
/// node.
const IDLE_FACTOR: u32 = 4;
/// Messages in the first page of a list and in each further one, and the most pages in one poll.
const FIRST_PAGE_SIZE: usize = 50;
const PAGE_SIZE: usize = 500;
const MAX_PAGES: usize = 5;
/// How many messages are looked up by id in one poll, and at a time.
const MAX_LOOKUPS: usize = 1_000;
const CONCURRENT_LOOKUPS: usize = 8;
/// The most messages that are remembered.
const MAX_TRACKED: usize = 20_000;
/// Lists are sorted by age, so only these show an old message that is about to change.
const OPEN_STATUSES: [&str; 4] = ["held", "pending", "delivering", "retrying"];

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

/// What is compared to find out whether a message has changed.
#[derive(Clone, PartialEq, Eq)]
struct WatchedState {
    status: MessageStatus,
    retry_count: u32,
    is_open: bool,
    processed_at: Option<Timestamp>,
}

impl From<&MessageView<'_>> for WatchedState {
    fn from(message: &MessageView<'_>) -> Self {
        Self {
            status: message.status.clone(),
            retry_count: message.retry_count,
            is_open: message.is_open(),
            processed_at: message.processed_at,
        }
    }
}

/// The messages of one poll, the oldest first.
type Polled = BTreeMap<MessageId, (Box<RawValue>, MessageView<'static>)>;

/// The last known state of messages.
#[derive(Default)]
struct ChangeTracker {
    /// Whether the first poll is over.
    started: bool,
    states: BTreeMap<MessageId, WatchedState>,
    /// The messages that were printed. Their changes are shown even if they leave the filter.
    shown: BTreeSet<MessageId>,
    /// The newest message in the filter's list.
    newest: Option<MessageId>,
    /// An unknown message up to this id that had ended by this time was there before.
    horizon: (Option<MessageId>, Option<Timestamp>),
    /// The message that was looked up last.
    last_lookup: Option<MessageId>,
    has_warned: bool,
}

impl ChangeTracker {
    /// Whether this state is a change.
    fn update(&mut self, id: MessageId, state: WatchedState) -> bool {
        let was_there = !state.is_open && Some(id) <= self.horizon.0 && state.processed_at <= self.horizon.1;
        if !self.started {
            self.extend_horizon(id, &state);
        }
        self.states.insert(id, state.clone()).map_or(!was_there, |before| before != state)
    }

    fn extend_horizon(&mut self, id: MessageId, state: &WatchedState) {
        self.horizon = (self.horizon.0.max(Some(id)), self.horizon.1.max(state.processed_at));
    }

    /// Forgets the oldest messages beyond the limit, first those that have ended.
    fn prune(&mut self) {
        let mut ids: Vec<_> = self.states.iter().map(|(id, state)| (state.is_open, *id)).collect();
        ids.sort_unstable();
        ids.truncate(self.states.len().saturating_sub(MAX_TRACKED));
        for (_, id) in ids {
            self.shown.remove(&id);
            if let Some(state) = self.states.remove(&id) {
                self.extend_horizon(id, &state);
            }
        }
    }

    /// Open messages that the lists no longer have. If they are too many, the next call goes on with the
    /// others.
    fn missing(&mut self, polled: &Polled) -> Vec<MessageId> {
        let open = self.states.iter().filter(|(id, state)| state.is_open && !polled.contains_key(id));
        let mut ids: Vec<MessageId> = open.map(|(id, _)| *id).collect();
        let done = ids.partition_point(|id| Some(*id) <= self.last_lookup);
        ids.rotate_left(done);
        ids.truncate(MAX_LOOKUPS);
        self.last_lookup = ids.last().copied();
        ids
    }

    /// Reads a list back to the message `until`, or to its end.
    async fn read_list(
        &mut self,
        client: &Client,
        filter: &Filter,
        until: Option<MessageId>,
    ) -> Result<Polled, Error> {
        let mut polled = Polled::new();
        let path = filter.path();
        let mut cursor = None;
        for _ in 0..MAX_PAGES {
            let limit = if cursor.is_none() { FIRST_PAGE_SIZE } else { PAGE_SIZE };
            let page = pages::read_page(client, &path, limit, cursor.as_deref()).await?;
            page.items.into_iter().try_for_each(|item| insert(&mut polled, item))?;
            let is_enough = polled.keys().next().is_some_and(|oldest| Some(*oldest) <= until);
            cursor = page.next_cursor;
            if is_enough || cursor.is_none() {
                return Ok(polled);
            }
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            output::note(
                "warning: there are too many messages to follow all of them; narrow the watch with --target or --correlation-id",
            );
        }
        Ok(polled)
    }
}

impl Watch {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        let mut tracker = ChangeTracker::default();
        let mut outage = Outage::default();
        let mut backoff = Backoff::new(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        loop {
            let began = source::instant();
            let (polled, min_pause) = match self.poll(client, &mut tracker).await {
                Err(error) if tracker.started && is_transient(&error) => {
                    if let Some(notice) = outage.on_failure(&error) {
                        output::note(&notice);
                    }
                    (Polled::new(), Duration::ZERO)
                }
                polled => {
                    outage.on_success();
                    (polled?, (began.elapsed() * IDLE_FACTOR).min(MAX_POLL_INTERVAL))
                }
            };
            backoff.advance();
            // At first, only the newest messages are shown.
            let mut matching = polled.iter().rev().filter(|(_, (_, message))| self.has_status(message));
            let hidden_up_to = matching.nth(FIRST_PAGE_SIZE).map(|(id, _)| *id).filter(|_| !tracker.started);
            for (id, (item, message)) in &polled {
                let is_new = !tracker.states.contains_key(id);
                let is_wanted =
                    (self.has_status(message) && Some(*id) > hidden_up_to) || tracker.shown.contains(id);
                if tracker.update(*id, WatchedState::from(message)) && is_wanted {
                    backoff.reset();
                    tracker.shown.insert(*id);
                    show(client, output, item, message, is_new).await?;
                }
                if self.id.is_some() && !message.is_open() {
                    let delivered = message.status == MessageStatus::Delivered;
                    return if delivered { Ok(()) } else { Err(Failure::Reported(Exit::Failed)) };
                }
            }
            if self.id.is_none() && output::is_stdout_closed() {
                return Ok(());
            }
            tracker.started = true;
            tracker.prune();
            tokio::time::sleep(backoff.current().max(min_pause)).await;
        }
    }

    fn has_status(&self, message: &MessageView<'_>) -> bool {
        self.filter.status.as_deref().is_none_or(|status| status == message.status.as_str())
    }

    /// The open messages, the new ones, and those that were open at the last poll.
    async fn poll(&self, client: &Client, tracker: &mut ChangeTracker) -> Result<Polled, Error> {
        let mut polled = Polled::new();
        if let Some(id) = self.id {
            insert(&mut polled, fetch_message(client, id).await?)?;
            return Ok(polled);
        }
        for status in OPEN_STATUSES {
            let filter = Filter { status: Some(status.to_owned()), ..self.filter.clone() };
            polled.extend(tracker.read_list(client, &filter, None).await?);
        }
        let until = match self.filter.status.as_deref() {
            // An old one can be replayed and die again between two polls.
            Some("dead_letter") => None,
            _ if tracker.started => tracker.newest,
            _ => Some(MessageId::MAX),
        };
        let listed = tracker.read_list(client, &self.filter, until).await?;
        let newest = listed.keys().next_back().copied();
        polled.extend(listed);
        let lookups = stream::iter(tracker.missing(&polled))
            .map(|id| async move { (id, fetch_message(client, id).await) });
        for (id, result) in lookups.buffered(CONCURRENT_LOOKUPS).collect::<Vec<_>>().await {
            match result {
                // It has ended since the last poll, and the store has deleted it.
                Err(Error::Refused(problem)) if problem.status == 404 => {
                    tracker.states.remove(&id);
                    tracker.shown.remove(&id);
                }
                item => insert(&mut polled, item?)?,
            }
        }
        tracker.newest = tracker.newest.max(newest);
        Ok(polled)
    }
}

fn insert(polled: &mut Polled, item: Box<RawValue>) -> Result<(), Error> {
    let message = parse(&item)?;
    polled.insert(message.id, (item, message));
    Ok(())
}

async fn fetch_message(client: &Client, id: MessageId) -> Result<Box<RawValue>, Error> {
    client.send(Call::get(format!("/api/v1/messages/{id}"))).await?.json()
}

fn parse(item: &RawValue) -> Result<MessageView<'static>, Error> {
    output::deserialize(item.get().as_bytes())
}

/// When a message reached its state, if it says so. One that was shown before may be `pending` again after a
/// replay, and does not say since when.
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
    let MessageView { id, status, target_service, message_type, error_message, target_reason, .. } = message;
    let error = error_message.as_deref().filter(|_| *status != MessageStatus::Delivered).unwrap_or_default();
    let reason = target_reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();

    let line = format!("{at}  {status:<11}  {id}  {target_service}  {message_type}  {error}{reason}");
    output::print(printable(&line).replace('\n', " ").trim_end().as_bytes())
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
        tracker.started = true;
        assert!(!tracker.update(id(4), state("delivered", 0)), "it was there before");
        assert!(tracker.update(id(6), state("delivered", 0)));
        let died_now =
            WatchedState { processed_at: Some(Timestamp::EARLIEST_NOW), ..state("dead_letter", 0) };
        assert!(tracker.update(id(3), died_now));
        assert_eq!(tracker.missing(&Polled::new()), [id(5)]);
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
        let filter = Filter {
            tenant: None,
            status: None,
            target: None,
            sender: None,
            message_type: None,
            correlation_id: None,
        };
        let watch = Watch { id: None, filter };
        let mut tracker = ChangeTracker { started: true, ..ChangeTracker::default() };
        assert!(tracker.update(id(5), state("pending", 0)));
        let polled = with_client(hub, async |client| watch.poll(&client, &mut tracker).await.unwrap()).await;
        assert!(polled.is_empty() && tracker.states.is_empty());
    }
}
