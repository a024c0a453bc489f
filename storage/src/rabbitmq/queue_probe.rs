//! Checks whether a queue accepts messages. A queue that has lost its majority reports no problem, but the
//! broker closes the connection of any consumer. So each queue is tested first.

use hub_core::id::ServiceName;
use lapin::message::Delivery;
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::{BasicProperties, Connection};

use super::connection::{CALL_TIMEOUT, channel, with_timeout};
use super::error::Error;
use super::queue_name::{Prefix, QueueKind};

/// The value of the property `type` of test messages.
const PROBE_TYPE: &str = "proof";
/// The message expires at the head of the queue, and this priority takes it there at once.
const PROBE_PRIORITY: u8 = 9;

/// Sends a test message to the queue of a service, and waits until the broker has stored it or reports that
/// the queue is full. Use the publishing connection: a broker short of memory does not answer on a connection
/// that publishes.
///
/// # Errors
/// [`Error::QueueUnavailable`] if the queue does not answer.
pub(super) async fn probe_queue(
    connection: &Connection,
    prefix: &Prefix,
    service: &ServiceName,
) -> Result<(), Error> {
    if connection.status().blocked() {
        return Ok(());
    }
    let queue = prefix.queue_name(QueueKind::Work, service);
    let channel = channel(connection).await?;
    with_timeout("turn confirmations on", channel.confirm_select(ConfirmSelectOptions::default())).await?;
    let properties = BasicProperties::default().with_type(PROBE_TYPE.into());
    let properties = properties.with_expiration("0".into()).with_priority(PROBE_PRIORITY);
    let response = async {
        let options = BasicPublishOptions::default();
        channel.basic_publish("".into(), queue.as_str().into(), options, b"{}", properties).await?.await
    };
    match tokio::time::timeout(CALL_TIMEOUT, response).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(source)) => Err(Error::with_queue("write to", &queue, source)),
        Err(_) if connection.status().blocked() => Ok(()),
        Err(_) => Err(Error::QueueUnavailable { queue }),
    }
}

/// Whether this is a test message.
pub(super) fn is_probe(delivery: &Delivery) -> bool {
    delivery.properties.kind().as_ref().is_some_and(|kind| kind.as_str() == PROBE_TYPE)
}
