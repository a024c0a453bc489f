//! Tries the hub's queue operations on temporary queues.

use std::time::Duration;

use hub_core::id::RequestId;
use lapin::options::{
    BasicGetOptions, BasicPublishOptions, ConfirmSelectOptions, QueueDeclareOptions, QueueDeleteOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection};

use super::connection::{CALL_TIMEOUT, channel, with_timeout};
use super::error::Error;
use super::options::Options;

/// The number of messages that a queue must keep, and for how long.
const TEST_MESSAGE_COUNT: u32 = 200;
const RETENTION_WAIT: Duration = Duration::from_secs(1);
/// How many times a queue has to report that it is empty.
const MAX_DEPTH_POLLS: u32 = 5;
/// The broker removes a queue that was left behind after this many milliseconds.
const QUEUE_EXPIRY_MS: i64 = 60_000;

/// Creates a queue, writes to it and reads from it. Its name cannot clash with that of a service or of
/// another check.
///
/// # Errors
/// [`Error::Permission`] names the operation that is not permitted.
pub(super) async fn run(
    options: &Options,
    connection: &Connection,
    request_id: RequestId,
) -> Result<(), Error> {
    let channel = channel(connection).await?;
    with_timeout("turn confirmations on", channel.confirm_select(ConfirmSelectOptions::default())).await?;
    let queue = format!("{}.=trial.{}", options.prefix, request_id.0);
    step("make", &queue, declare_temporary(&channel, &queue)).await?;
    step("write to", &queue, publish_test_message(&channel, &queue)).await?;
    let take = BasicGetOptions { no_ack: true };
    step("read from", &queue, channel.basic_get(queue.as_str().into(), take)).await?;
    drop(with_timeout("close a channel", channel.close(200, "done".into())).await);
    Ok(())
}

/// Writes messages to a queue of the same type as the hub's, which nothing reads, and waits a moment. Returns
/// how many are left, because a policy may drop some, and how many it wrote.
///
/// # Errors
/// As [`run`].
pub(super) async fn check_retention(
    options: &Options,
    connection: &Connection,
    request_id: RequestId,
) -> Result<(u32, u32), Error> {
    let channel = channel(connection).await?;
    with_timeout("turn confirmations on", channel.confirm_select(ConfirmSelectOptions::default())).await?;
    let queue = format!("{}.=trial.{}", options.prefix, request_id.0);
    step("make", &queue, declare_replicated(&channel, &queue)).await?;
    let left = fill_and_count(&channel, &queue).await;
    let remove = channel.queue_delete(queue.as_str().into(), QueueDeleteOptions::default());
    let removed = step("remove", &queue, remove).await;
    drop(with_timeout("close a channel", channel.close(200, "done".into())).await);
    let left = left?;
    removed.map(|()| (left, TEST_MESSAGE_COUNT))
}

/// Returns how many messages a queue still holds a moment after they were written.
async fn fill_and_count(channel: &Channel, queue: &str) -> Result<u32, Error> {
    let all =
        futures::future::try_join_all((0..TEST_MESSAGE_COUNT).map(|_| publish_test_message(channel, queue)));
    step("write to", queue, all).await?;
    let mut polls = 0;
    loop {
        tokio::time::sleep(if polls == 0 { RETENTION_WAIT } else { RETENTION_WAIT / 5 }).await;
        polls += 1;
        let poll = QueueDeclareOptions { passive: true, durable: true, ..QueueDeclareOptions::default() };
        let found = channel.queue_declare(queue.into(), poll, FieldTable::default());
        let left = with_timeout("look at a queue", found).await?.message_count();
        // RabbitMQ reports the same for a queue that does not answer at once.
        if left > 0 || polls == MAX_DEPTH_POLLS {
            return Ok(left);
        }
    }
}

async fn declare_temporary(channel: &Channel, queue: &str) -> lapin::Result<()> {
    let own = QueueDeclareOptions { exclusive: true, auto_delete: true, ..QueueDeclareOptions::default() };
    let mut arguments = FieldTable::default();
    // Regardless of the virtual host's default type, only this type can be exclusive to a connection.
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("classic".into()));
    channel.queue_declare(queue.into(), own, arguments).await.map(drop)
}

/// Creates a queue of the type of the hub's queues, because a policy can apply to one type alone. Such a
/// queue outlives the connection, so the broker removes it if this process does not.
async fn declare_replicated(channel: &Channel, queue: &str) -> lapin::Result<()> {
    let durable = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
    arguments.insert("x-expires".into(), AMQPValue::LongLongInt(QUEUE_EXPIRY_MS));
    channel.queue_declare(queue.into(), durable, arguments).await.map(drop)
}

async fn publish_test_message(channel: &Channel, queue: &str) -> lapin::Result<()> {
    let options = BasicPublishOptions { mandatory: true, ..BasicPublishOptions::default() };
    let sent = channel.basic_publish("".into(), queue.into(), options, b"{}", BasicProperties::default());
    sent.await?.await.map(drop)
}

async fn step<T>(
    during: &'static str,
    queue: &str,
    work: impl Future<Output = lapin::Result<T>>,
) -> Result<(), Error> {
    match tokio::time::timeout(CALL_TIMEOUT, work).await {
        Ok(done) => done.map(drop).map_err(|source| Error::with_queue(during, queue, source)),
        Err(_) => Err(Error::Timeout(during)),
    }
}
