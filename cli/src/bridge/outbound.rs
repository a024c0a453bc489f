//! A route from a pull service to an exchange. A message is acked only once the broker has confirmed it, so a
//! crash at any point repeats messages with their ids, and loses none. The hub hands out one message of an
//! ordering key at a time.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use hub_storage::rabbitmq;
use hub_storage::rabbitmq::bridge::{Publisher, Session};
use hub_types::consumer::ReceivedBatch;
use message_hub_client::{Answer, Call, Error, ExtendInput, NackInput, ReceiveInput, ReceivedMessage};
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::convert;
use super::routes::OutboundRoute;
use super::supervisor::{RouteError, Supervisor};
use crate::Failure;
use crate::batch_policy::{BatchResponse, is_transient};

/// How many batches are on their way at a time.
const WORKERS: usize = 4;
const LEASE_SECONDS: u32 = 30;
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);
/// A poll is never cut off, because its response may hold leases. So it must end within the time for a stop.
const RECEIVE: ReceiveInput =
    ReceiveInput { max: Some(100), lease_seconds: Some(LEASE_SECONDS), wait_seconds: Some(3) };

pub(super) struct Outbound<'a> {
    route: OutboundRoute,
    supervisor: Supervisor<'a>,
    /// Whether the broker has closed a channel, and has confirmed nothing since. Each try uses a retry, so
    /// the route then takes one message at a time.
    is_probing: Cell<bool>,
    /// Whether a worker has waited long for its confirms.
    is_late: Cell<bool>,
}

impl<'a> Outbound<'a> {
    pub(super) const fn new(supervisor: Supervisor<'a>, route: OutboundRoute) -> Self {
        Self { route, supervisor, is_probing: Cell::new(false), is_late: Cell::new(false) }
    }

    pub(super) async fn run(&self) -> Result<(), Failure> {
        let work = async |session: &Session| {
            session.find_exchange(&self.route.exchange).await?;

            // When one worker fails, the others finish their batches.
            let stop = self.supervisor.bridge.stop.child_token();
            let workers = if self.is_probing.get() { 1 } else { WORKERS };
            join_all((0..workers).map(|_| self.work(session, &stop))).await.into_iter().collect()
        };
        self.supervisor.keep_connected(work).await
    }

    async fn work(&self, session: &Session, stop: &CancellationToken) -> Result<(), RouteError> {
        let _stops_others = stop.drop_guard_ref();
        let is_probe = self.is_probing.get();
        let mut publisher = session.publisher().await?;

        while !stop.is_cancelled() && publisher.is_open() && self.is_probing.get() == is_probe {
            let received =
                if session.is_blocked() { Err(RouteError::Unconfirmed) } else { self.receive().await };
            match received {
                // The route has failed during the poll. A release uses no retry.
                Ok(messages) if self.is_probing.get() != is_probe || !publisher.is_open() => {
                    self.release(&messages).await?
                }
                Ok(messages) if is_probe && messages.is_empty() => {}
                Ok(messages) => {
                    self.forward(&mut publisher, &messages).await?;
                    if is_probe {
                        self.is_probing.set(false);
                    }
                    if !self.is_late.get() && !self.is_probing.get() {
                        self.supervisor.record_success();
                    }
                }
                Err(error) => self.supervisor.back_off(error).await?,
            }
        }
        if stop.is_cancelled() || publisher.is_open() { Ok(()) } else { Err(RouteError::Closed) }
    }

    async fn release(&self, messages: &[ReceivedMessage<'_>]) -> Result<(), RouteError> {
        for message in messages {
            self.change_lease(message, "release", json!({"attempt": message.attempt})).await?;
        }
        Ok(())
    }

    async fn receive(&self) -> Result<Vec<ReceivedMessage<'static>>, RouteError> {
        let input = if self.is_probing.get() { ReceiveInput { max: Some(1), ..RECEIVE } } else { RECEIVE };
        let call = Call::post(format!("/api/v1/services/{}/receive", self.route.service))
            .json(json!(input).to_string());
        let wait = Duration::from_secs(RECEIVE.wait_seconds.unwrap_or_default().into());
        Ok(self
            .supervisor
            .bridge
            .client
            .waiting(wait)
            .send(call)
            .await?
            .json::<ReceivedBatch<'static>>()?
            .messages)
    }

    async fn forward(
        &self,
        publisher: &mut Publisher,
        messages: &[ReceivedMessage<'_>],
    ) -> Result<(), RouteError> {
        if messages.is_empty() {
            return Ok(());
        }

        let (mut valid, mut publications, mut nacks) = (Vec::new(), Vec::new(), Vec::new());
        for message in messages {
            match convert::to_amqp(message, &self.route) {
                Ok(publication) => {
                    valid.push(message);
                    publications.push(publication);
                }
                Err(reason) => nacks.push((message, NackInput { reject: true, ..nack(message, reason) })),
            }
        }

        let published = tokio::select! {
            published = publisher.publish(&publications) => published,
            never = self.keep_leases(messages) => match never {},
        };
        self.is_late.set(false);
        if published.as_ref().is_err_and(rabbitmq::Error::is_channel_error) {
            self.is_probing.set(true);
        }

        let mut confirmed = Vec::new();
        for (index, message) in valid.into_iter().enumerate() {
            match published.as_ref().ok().and_then(|results| results.get(index)) {
                Some(Ok(())) => confirmed.push(message),
                Some(Err(cause)) => nacks.push((message, nack(message, cause.to_string()))),
                None => nacks.push((
                    message,
                    nack(
                        message,
                        "the broker has not confirmed it, but may have it: see the bridge's log".to_owned(),
                    ),
                )),
            }
        }

        self.ack(&confirmed).await?;
        for (message, nack) in nacks {
            self.supervisor.monitor.record_refusal(&format!(
                "message {}: {}",
                message.id,
                nack.reason.as_deref().unwrap_or_default()
            ));
            self.change_lease(message, "nack", json!(nack)).await?;
        }
        Ok(published.map(drop)?)
    }

    /// Runs while the confirms are awaited.
    async fn keep_leases(&self, messages: &[ReceivedMessage<'_>]) -> Infallible {
        loop {
            sleep(EXTEND_INTERVAL).await;
            self.is_late.set(true);
            self.supervisor.record_failure(&RouteError::Unconfirmed);

            for message in messages {
                let extend = ExtendInput { attempt: message.attempt, seconds: LEASE_SECONDS };
                if let Err(error) = self.change_lease(message, "extend", json!(extend)).await {
                    self.supervisor.record_failure(&error);
                    break;
                }
            }
        }
    }

    /// An ack counts even after its lease has expired, so it is repeated through any outage.
    async fn ack(&self, messages: &[&ReceivedMessage<'_>]) -> Result<(), RouteError> {
        if messages.is_empty() {
            return Ok(());
        }
        self.supervisor.monitor.forwarded.inc_by(messages.len() as u64);
        let (ids, attempts): (Vec<_>, Vec<_>) =
            messages.iter().map(|message| (message.id, message.attempt)).unzip();
        let body = json!({"ids": ids, "attempts": attempts});

        loop {
            let results = self.post("/api/v1/messages/ack", &body).await?.json::<BatchResponse>()?.results;
            // Any other problem means that the message has ended in another way.
            match results
                .into_iter()
                .filter_map(|result| serde_json::from_value(result).ok())
                .find(is_transient)
            {
                Some(problem) => self.supervisor.back_off(problem.into()).await?,
                None => return Ok(()),
            }
        }
    }

    async fn change_lease(
        &self,
        message: &ReceivedMessage<'_>,
        verb: &str,
        body: Value,
    ) -> Result<(), RouteError> {
        match self.post(&format!("/api/v1/messages/{}/{verb}", message.id), &body).await {
            // The lease is lost, so the hub has decided about the message itself.
            Err(RouteError::Hub(Error::Refused(problem))) if matches!(problem.status, 404 | 409) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Repeats the request until the hub has decided about it.
    async fn post(&self, path: &str, body: &Value) -> Result<Answer, RouteError> {
        loop {
            match self.supervisor.bridge.client.send(Call::post(path).json(body.to_string())).await {
                Ok(response) => return Ok(response),
                Err(Error::Refused(problem)) if !is_transient(&problem) && problem.status != 401 => {
                    return Err((*problem).into());
                }
                Err(error) => self.supervisor.back_off(error.into()).await?,
            }
        }
    }
}

fn nack(message: &ReceivedMessage<'_>, reason: String) -> NackInput {
    NackInput { attempt: message.attempt, reason: Some(reason), ..NackInput::default() }
}
