//! Publishes the replies of a hub's service to its AMQP callers. It has a connection of its own, so a slow
//! reply holds up no request.
//!
//! Only the bridge's memory knows who waits. After a crash, the hub still delivers the requests, and their
//! callers time out.

use std::time::Duration;

use futures::channel::mpsc::{self, Receiver};
use futures::{Stream, StreamExt as _};
use hub_core::id::MessageId;
use hub_storage::rabbitmq::bridge::{Publication, Session};
use message_hub_client::batch::DEFAULT_BACKOFF;
use message_hub_client::{Error, MessageStatus, MessageView};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::convert::{AmqpCaller, Reply, ReplyTemplates};
use crate::monitor::RouteMonitor;
use crate::supervisor::{RouteError, Supervisor};

/// With this many requests without a reply, the route takes no further ones.
const MAX_WAITING: usize = 100_000;
/// How many long polls each of the two pools has.
const POLLS: usize = 128;
const POLL_WAIT: Duration = Duration::from_secs(1);
/// A message that is due later is checked this often, because an operator may cancel or retry it.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);
const BATCH_SIZE: usize = 100;
/// How often an idle publisher checks its connection.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request that the bridge has acked.
pub(crate) struct InboundRequest {
    /// Its id at the hub, or why the hub does not have it.
    pub(crate) id: Result<MessageId, String>,
    pub(crate) caller: AmqpCaller,
}

/// Reports a reply as lost if the bridge ends while it waits for that.
struct LostReplyGuard<'a>(Option<&'a RouteMonitor>);

impl Drop for LostReplyGuard<'_> {
    fn drop(&mut self) {
        if let Some(monitor) = self.0 {
            monitor.record_refusal(
                "the bridge has stopped before a reply, so its caller gets none: raise --stop-timeout",
            );
        }
    }
}

pub(crate) struct ReplyPublisher<'a> {
    supervisor: Supervisor<'a>,
    templates: ReplyTemplates,
    /// For the first poll of each request. Most replies arrive within it, so slow ones cannot crowd them out.
    first_polls: Semaphore,
    later_polls: Semaphore,
}

impl<'a> ReplyPublisher<'a> {
    pub(crate) fn new(supervisor: Supervisor<'a>, templates: ReplyTemplates) -> Self {
        Self { supervisor, templates, first_polls: Semaphore::new(POLLS), later_polls: Semaphore::new(POLLS) }
    }

    /// Runs until the requests have ended and all have their replies, or a stop finds it without a
    /// connection.
    pub(crate) async fn run(self, requests: impl Stream<Item = InboundRequest>) -> Result<(), Error> {
        let (sender, replies) = mpsc::channel(BATCH_SIZE);
        let waiting = requests
            .map(|request| self.wait(request))
            .buffer_unordered(MAX_WAITING)
            .filter_map(async |publication| publication.map(Ok))
            .forward(sender);

        let publishing = self.publish(replies);
        tokio::pin!(publishing);
        tokio::select! {
            result = &mut publishing => result,
            _ = waiting => publishing.await,
        }
    }

    async fn wait(&self, InboundRequest { id, caller }: InboundRequest) -> Option<Publication> {
        let monitor = &self.supervisor.monitor;
        let mut guard = LostReplyGuard(Some(monitor));
        let reply = match id {
            Ok(id) => self.poll(id).await,
            Err(reason) => Reply::Error(reason),
        };
        guard.0.take();

        let publication = caller.reply(&reply, &self.templates).or_else(|error| {
            let error = format!("the reply does not fit the route's template: {error}");
            monitor.record_refusal(&error);
            caller.reply(&Reply::Error(error), &self.templates)
        });
        publication.inspect_err(|error| monitor.record_refusal(&format!("a reply is lost: {error}"))).ok()
    }

    /// Waits until the message has ended. The route of the requests reports an outage of the hub.
    async fn poll(&self, id: MessageId) -> Reply {
        let bridge = self.supervisor.bridge;
        let mut polls = &self.first_polls;

        loop {
            let permit = polls.acquire().await;
            let pause = match Box::pin(bridge.read_message(id, POLL_WAIT)).await {
                Ok(Some(message)) if message.is_open() => {
                    let due = message.retry_at.or(message.deliver_at);
                    due.map_or(Duration::ZERO, |due| due.since(crate::now()).min(MAX_POLL_INTERVAL))
                }
                Ok(Some(message)) => return reply_of(message),
                Ok(None) => return Reply::Error(format!("the hub has deleted the message {id}")),
                Err(_) => DEFAULT_BACKOFF,
            };
            drop(permit);

            sleep(pause).await;
            polls = &self.later_polls;
        }
    }

    async fn publish(&self, replies: Receiver<Publication>) -> Result<(), Error> {
        let mut replies = replies.ready_chunks(BATCH_SIZE);
        // It outlives a connection, so that unconfirmed replies are published again.
        let mut batch = Vec::new();

        let work = async |session: &Session| {
            let mut publisher = session.publisher().await?;

            while publisher.is_open() {
                for result in publisher.publish(&batch).await? {
                    match result {
                        Ok(()) => self.supervisor.monitor.forwarded.inc(),
                        Err(cause) => {
                            self.supervisor.monitor.record_refusal(&format!("a reply is lost: {cause}"))
                        }
                    }
                }
                batch.clear();
                self.supervisor.record_success();

                if let Ok(next) = timeout(IDLE_CHECK_INTERVAL, replies.next()).await {
                    batch = next.ok_or(RouteError::Stopped)?;
                }
            }
            Err(RouteError::Closed)
        };
        self.supervisor.keep_connected(work).await
    }
}

fn reply_of(message: MessageView<'_>) -> Reply {
    if message.status != MessageStatus::Delivered {
        let reason = message.target_reason.or_else(|| message.error_message.map(String::from));
        return Reply::Error(reason.unwrap_or_else(|| format!("the message is {}", message.status.as_str())));
    }

    match message.reply.and_then(|reply| reply.body) {
        Some(body) => Reply::Result(body),
        None if message.contents_hidden => Reply::Error(
            "the request was delivered, but the bridge cannot read its reply without the scope messages:read"
                .to_owned(),
        ),
        None => Reply::Error(
            "the request was delivered, but the hub has not kept its reply, which must be text of at most 64 KiB"
                .to_owned(),
        ),
    }
}
