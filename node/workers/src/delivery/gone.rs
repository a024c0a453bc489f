//! Pauses a service when one of its instances answers 410 (Gone). Its messages then wait. Distinguishes a
//! service that is gone from a single message that gets this response.

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::{Command, Gone, Reply};
use hub_core::id::MessageId;
use hub_core::port::{Committed, IdSource, Replicator, Submitted};
use hub_core::registry::{Instance, Service};
use hub_core::time::Timestamp;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

use super::shared::Shared;

/// Time limit for the proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a 410 response is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GoneScope {
    /// The service takes no more messages.
    Service,
    /// Only this message: since it was resumed, the service has taken others.
    Message,
    /// The service was just resumed. Its other messages go first, and this one waits.
    Undecided { until: Timestamp },
}

impl GoneScope {
    /// Classifies the response to a message that was accepted at `created_at`. `is_repeat`: its previous
    /// attempt got 410, too.
    pub(super) fn classify(
        service: &Service,
        created_at: Timestamp,
        is_repeat: bool,
        last_success: Option<Timestamp>,
        now: Timestamp,
    ) -> Self {
        // Resuming changes the service. Without a change, the first 410 has not paused it yet.
        let resumed_at = service.updated_at;
        if !is_repeat || resumed_at <= created_at {
            return Self::Service;
        }
        if last_success > Some(resumed_at) {
            return Self::Message;
        }
        // By then, the first of the other messages has its response.
        let until = resumed_at.plus(Shared::claim_duration(service));
        if now < until { Self::Undecided { until } } else { Self::Service }
    }
}

/// Takes reports of services that are gone.
pub(super) struct GoneReporter(UnboundedSender<(Gone, MessageId)>);

impl GoneReporter {
    /// Pauses the service soon.
    pub(super) fn pause(&self, service: &Service, instance: &Instance, message: MessageId) {
        let gone = Gone {
            service: service.name.clone(),
            instance: instance.id.clone(),
            url: Arc::clone(&instance.url),
            as_of: service.updated_at,
        };
        // The receiver may have ended because the node stops. The next attempt will report it again.
        let _ = self.0.send((gone, message));
    }
}

/// Reports to the cluster the services that are gone.
pub(super) struct Pauser {
    pub(super) shared: Arc<Shared>,
    pub(super) control: Arc<dyn Replicator<Command, Reply>>,
    pub(super) ids: Arc<dyn IdSource>,
    pub(super) abort: CancellationToken,
}

impl Pauser {
    /// Creates the channel between attempts and the pauser.
    pub(super) fn channel() -> (GoneReporter, UnboundedReceiver<(Gone, MessageId)>) {
        let (sender, receiver) = unbounded_channel();
        (GoneReporter(sender), receiver)
    }

    /// Runs until the last attempt has ended.
    pub(super) async fn run(self, mut reports: UnboundedReceiver<(Gone, MessageId)>) {
        let abort = self.abort.clone();
        let work = async {
            while let Some((gone, message)) = reports.recv().await {
                self.propose_pause(gone, message).await;
            }
        };
        abort.run_until_cancelled(work).await;
    }

    async fn propose_pause(&self, gone: Gone, message: MessageId) {
        // Many attempts may get this response at the same time.
        let is_new = self
            .shared
            .service(&gone.service)
            .is_some_and(|service| !service.paused && service.updated_at == gone.as_of);
        if !is_new {
            return;
        }
        let service = gone.service.clone();
        let instance = gone.instance.clone();
        let command = Command::GoneForMessage(gone, message);
        let proposal = Submitted { request: self.ids.request_id(), command };
        let deadline = self.shared.clock.instant() + PROPOSE_TIMEOUT;
        match self.control.propose(proposal, deadline).await {
            Ok(Committed { reply: Reply::Changed(1), .. }) => tracing::warn!(
                %service, %instance, message_id = %message,
                "an instance answered 410: deliveries are paused until the service registers again, or is resumed"
            ),
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%service, %error, "a service that is gone could not be paused; the next attempt reports it again");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::tests::service;

    #[test]
    fn a_message_is_blamed_only_if_others_succeeded_after_a_resume() {
        let at = |second: i64| Timestamp::from_millis(second * 1_000);
        let resumed = Service { updated_at: at(100), ..service("shop", &["http://10.0.0.1"]) };
        let undecided = GoneScope::Undecided { until: at(120) };
        for (created, is_repeat, success, now, verdict) in [
            (50, false, Some(101), 102, GoneScope::Service),
            (50, true, Some(101), 102, GoneScope::Message),
            (50, true, Some(99), 102, undecided),
            (50, true, None, 119, undecided),
            (50, true, None, 120, GoneScope::Service),
            // The pause has not taken effect yet.
            (110, true, Some(111), 112, GoneScope::Service),
        ] {
            let found = GoneScope::classify(&resumed, at(created), is_repeat, success.map(at), at(now));
            assert_eq!(found, verdict, "{created} {is_repeat} {success:?} {now}");
        }
    }
}
