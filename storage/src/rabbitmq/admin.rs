//! Operators' commands for the broker: check that it works, create the queues, inspect them, empty them.

use std::sync::Arc;

use hub_core::id::{RequestId, ServiceName};
use lapin::Connection;
use lapin::options::QueuePurgeOptions;

use super::connection::{self, CALL_TIMEOUT, with_timeout};
use super::declarer::{Declarer, QueueDepth};
use super::diagnostics;
use super::error::Error;
use super::options::Options;
use super::queue_name::QueueKind;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceQueues {
    pub service: ServiceName,
    /// The name of the queue for work.
    pub work_name: String,
    /// Its contents; `None` if it does not exist.
    pub work: Option<QueueDepth>,
    /// The name of the dead-letter queue.
    pub dead_name: String,
    /// Its contents; `None` if it does not exist.
    pub dead: Option<QueueDepth>,
}

/// A connection for operators' commands. Each call has a deadline of a few seconds.
pub struct Admin {
    options: Options,
    connection: Arc<Connection>,
    declarer: Declarer,
}

impl Admin {
    /// Connects.
    ///
    /// # Errors
    /// The broker cannot be reached or refuses the connection.
    pub async fn connect(options: Options) -> Result<Self, Error> {
        let connection = Arc::new(connection::open(&options, "message-hub command".to_owned()).await?);
        let declarer = Declarer::new(Arc::clone(&connection));
        Ok(Self { options, connection, declarer })
    }

    /// The version reported by the broker; `None` if it cannot be read without a handshake (TLS).
    pub async fn version(&self) -> Option<String> {
        tokio::time::timeout(CALL_TIMEOUT, super::server_version::version(&self.options)).await.ok()?
    }

    /// Checks that the user may create, write to and read from queues of the prefix, by doing all three with
    /// a temporary queue that belongs to this connection. `request_id` makes its name unique.
    ///
    /// # Errors
    /// [`Error::Permission`] if one is not permitted.
    pub async fn check_permissions(&self, request_id: RequestId) -> Result<(), Error> {
        diagnostics::run(&self.options, &self.connection, request_id).await
    }

    /// Checks whether a policy drops unread messages: writes messages to a temporary queue, waits a second,
    /// and returns how many are left and how many it wrote.
    ///
    /// # Errors
    /// As [`Self::check_permissions`].
    pub async fn check_retention(&self, request_id: RequestId) -> Result<(u32, u32), Error> {
        diagnostics::check_retention(&self.options, &self.connection, request_id).await
    }

    /// Whether the broker has blocked this connection because of an alarm. It does so only after a write.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.connection.status().blocked()
    }

    /// The command that shows which policies apply to the hub's queues. The broker does not tell its clients.
    #[must_use]
    pub fn policies_command(&self) -> String {
        let vhost = self.options.uri().map_or_else(|_| "/".to_owned(), |uri| uri.vhost);
        format!("rabbitmqctl list_queues -p '{vhost}' name effective_policy_definition")
    }

    /// The contents of a service's queues. Also checks that existing queues have the arguments that this hub
    /// uses.
    ///
    /// # Errors
    /// [`Error::Arguments`] if a queue exists with different arguments.
    pub async fn verify(&mut self, service: &ServiceName) -> Result<ServiceQueues, Error> {
        let found = self.inspect(service).await?;
        // A passive declaration does not compare arguments. An active one does, and changes nothing if the
        // queue exists.
        for (kind, _) in [(QueueKind::Work, found.work), (QueueKind::DeadLetter, found.dead)]
            .iter()
            .filter(|(_, depth)| depth.is_some())
        {
            self.declarer.declare(&self.options, *kind, service).await?;
        }
        Ok(found)
    }

    /// Creates the missing queues of a service; returns their contents.
    ///
    /// # Errors
    /// [`Error::Arguments`] if a queue exists with different arguments.
    pub async fn declare(&mut self, service: &ServiceName) -> Result<ServiceQueues, Error> {
        let work = self.declarer.declare(&self.options, QueueKind::Work, service).await?;
        let dead = self.declarer.declare(&self.options, QueueKind::DeadLetter, service).await?;
        Ok(self.queues(service, Some(work), Some(dead)))
    }

    /// The contents of a service's queues.
    ///
    /// # Errors
    /// The broker fails or does not permit it.
    pub async fn inspect(&mut self, service: &ServiceName) -> Result<ServiceQueues, Error> {
        let work = self.declarer.declare_passive(&self.options, QueueKind::Work, service).await?;
        let dead = self.declarer.declare_passive(&self.options, QueueKind::DeadLetter, service).await?;
        Ok(self.queues(service, work, dead))
    }

    fn queues(
        &self,
        service: &ServiceName,
        work: Option<QueueDepth>,
        dead: Option<QueueDepth>,
    ) -> ServiceQueues {
        let name = |kind| self.options.prefix.queue_name(kind, service);
        let work_name = name(QueueKind::Work);
        let dead_name = name(QueueKind::DeadLetter);
        ServiceQueues { service: service.clone(), work_name, work, dead_name, dead }
    }

    /// Empties a queue and returns how many messages were in it; `None` if it does not exist. No messages are
    /// lost: within half a minute the hub publishes those again that are still to be delivered.
    ///
    /// # Errors
    /// The broker fails or does not permit it.
    pub async fn purge(&mut self, kind: QueueKind, service: &ServiceName) -> Result<Option<u32>, Error> {
        let queue = self.options.prefix.queue_name(kind, service);
        let channel = connection::channel(&self.connection).await?;
        let call = channel.queue_purge(queue.as_str().into(), QueuePurgeOptions::default());
        match tokio::time::timeout(CALL_TIMEOUT, call).await {
            Ok(Ok(count)) => {
                drop(with_timeout("close a channel", channel.close(200, "done".into())).await);
                Ok(Some(count))
            }
            Ok(Err(source)) => match Error::with_queue("empty", &queue, source) {
                error if error.is_missing_queue() => Ok(None),
                error => Err(error),
            },
            Err(_) => Err(Error::Timeout("empty a queue")),
        }
    }

    pub async fn close(self) {
        connection::close(&self.connection).await;
    }
}
