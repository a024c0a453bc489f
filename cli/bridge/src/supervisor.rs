//! Keeps a route running: reconnects it, waits after its failures, and ends it.

use std::cell::Cell;
use std::error::Error as _;
use std::time::Duration;

use hub_core::error::code;
use hub_core::id::{MessageId, ServiceName};
use hub_daemon::{OnRefusedToken, is_token_refusal};
use hub_storage::rabbitmq;
use hub_storage::rabbitmq::bridge::{Endpoint, LossyQueue, NotPublished, Session};
use message_hub_client::batch::{DEFAULT_BACKOFF, backoff_for};
use message_hub_client::{Call, Client, Error, MessageView, Problem};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::monitor::RouteMonitor;

/// After the broker has refused something, such as for a missing permission.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(5);

/// RabbitMQ truncates a refusal to 255 bytes, and fails at that if the text is not ASCII.
const INTERNAL_ERROR_HINT: &str = ". With a long non-ASCII name, this can mean that the queue, the error queue, the exchange \
                                   or a permission is missing, or that another bridge has the queue's lock";

#[derive(Debug, thiserror::Error)]
pub(crate) enum RouteError {
    #[error(transparent)]
    Broker(#[from] rabbitmq::Error),
    #[error("the broker has closed the channel or the connection, or has deleted the queue")]
    Closed,
    #[error("the broker does not confirm, perhaps because of a memory or disk alarm")]
    Unconfirmed,
    #[error("the queue has another consumer, so the ordering keys would lose their order")]
    OtherConsumer,
    #[error(transparent)]
    LossyQueue(LossyQueue),
    #[error(
        "cannot check whether the queue would lose messages, which needs permission to configure it and a short name. If it is \
         not auto-delete, not a stream, and has no delivery limit of 0, set `skip_queue_check: true` on the route. \
         The broker responded: {0}"
    )]
    UncheckedQueue(String),
    #[error("the error queue takes no message")]
    ErrorQueue(#[source] NotPublished),
    #[error(transparent)]
    Hub(#[from] Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the hub's response does not match the request")]
    Mismatch,
    #[error(
        "the broker has sent a malformed message: remove it from the queue before you restart the bridge"
    )]
    Unreadable,
    #[error("the queue is a stream, so the bridge would miss messages: use a quorum or classic queue")]
    Stream,
    #[error("the bridge stops")]
    Stopped,
}

impl From<Problem> for RouteError {
    fn from(problem: Problem) -> Self {
        Self::Hub(Error::Refused(Box::new(problem)))
    }
}

/// What all routes share.
pub(crate) struct Bridge {
    pub(crate) broker: Endpoint,
    pub(crate) client: Client,
    pub(crate) sender: Option<ServiceName>,
    pub(crate) stop: CancellationToken,
    pub(crate) on_refused_token: Cell<OnRefusedToken>,
}

impl Bridge {
    /// Waits for at most `wait` until the message has ended. Returns `None` if the hub does not have it.
    pub(crate) async fn read_message(
        &self,
        id: MessageId,
        wait: Duration,
    ) -> Result<Option<MessageView<'static>>, Error> {
        let call = Call::get(format!("/api/v1/messages/{id}?wait={}", wait.as_secs()));
        match self.client.waiting(wait).send(call).await {
            Err(Error::Refused(problem)) if problem.code == code::NO_MESSAGE.to_string() => Ok(None),
            response => response?.json().map(Some),
        }
    }
}

pub(crate) struct Supervisor<'a> {
    pub(crate) bridge: &'a Bridge,
    pub(crate) monitor: RouteMonitor,
}

impl Supervisor<'_> {
    /// Runs `work` on one connection after another, until the bridge stops.
    pub(crate) async fn keep_connected(
        &self,
        mut work: impl AsyncFnMut(&Session) -> Result<(), RouteError>,
    ) -> Result<(), Error> {
        while !self.bridge.stop.is_cancelled() {
            let result = match self
                .bridge
                .broker
                .connect(format!("message-hub bridge: {}", self.monitor.name))
                .await
            {
                Ok(session) => {
                    let result = work(&session).await;
                    session.close().await;
                    result
                }
                Err(error) => Err(error.into()),
            };

            if let Err(error) = result
                && let Err(RouteError::Hub(refusal)) = self.back_off(error).await
            {
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Records a failure, and waits. Fails if the route must end instead: the bridge stops, or its token is
    /// refused for good.
    pub(crate) async fn back_off(&self, error: RouteError) -> Result<(), RouteError> {
        let must_exit = self.bridge.on_refused_token.get() != OnRefusedToken::Retry;
        let backoff = match &error {
            RouteError::Stopped => return Err(error),
            RouteError::Hub(refusal) if must_exit && is_token_refusal(refusal) => return Err(error),
            RouteError::Hub(Error::Refused(problem)) => backoff_for(problem),
            // Each further try would count towards the delivery limit, until the queue drops the message.
            RouteError::Unreadable | RouteError::Stream => loop {
                self.monitor.health.record_failure(&format!("{}: stopped: {error}", self.monitor.name));
                self.sleep(DEFAULT_BACKOFF).await?;
            },
            RouteError::Broker(error) if error.is_channel_error() => REFUSAL_BACKOFF,
            RouteError::LossyQueue(_) | RouteError::UncheckedQueue(_) => REFUSAL_BACKOFF,
            _ => DEFAULT_BACKOFF,
        };

        self.record_failure(&error);
        self.sleep(backoff).await
    }

    /// The same for a route that holds messages: at a stop, it goes on retrying until the stop times out.
    pub(crate) async fn back_off_despite_stop(&self, error: RouteError) -> Result<(), RouteError> {
        match self.back_off(error).await {
            Err(RouteError::Stopped) => sleep(DEFAULT_BACKOFF).await,
            result => result?,
        }
        Ok(())
    }

    /// Waits until the hub lets the token read messages.
    pub(crate) async fn wait_for_read_scope(&self) -> Result<(), RouteError> {
        while let Err(error) = self.bridge.read_message(MessageId(Uuid::nil()), Duration::ZERO).await {
            self.back_off(error.into()).await?;
        }
        Ok(())
    }

    pub(crate) async fn sleep(&self, time: Duration) -> Result<(), RouteError> {
        self.bridge.stop.run_until_cancelled(sleep(time)).await.ok_or(RouteError::Stopped)
    }

    pub(crate) fn record_failure(&self, error: &RouteError) {
        // The AMQP library's errors already quote their own sources.
        let cause = error.source().map(|source| format!(": {source}")).unwrap_or_default();
        let hint = match error {
            RouteError::Broker(error) if error.is_internal_error() => INTERNAL_ERROR_HINT,
            _ => "",
        };

        self.monitor.health.record_failure(&format!("{}: retrying: {error}{cause}{hint}", self.monitor.name));
    }

    pub(crate) fn record_success(&self) {
        self.bridge.on_refused_token.update(OnRefusedToken::after_success);
        self.monitor.health.record_success(&format!("{}: ready", self.monitor.name));
    }
}
