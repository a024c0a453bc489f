//! Pauses a service when one of its instances answers 410 (Gone). Its messages then wait.

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::{Command, Formats, Gone, Reply};
use hub_core::port::{Committed, IdSource, Replicator, Submitted};
use hub_core::registry::{Instance, Service};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

use super::shared::Shared;

/// Time limit for telling the cluster.
const TELL: Duration = Duration::from_secs(5);

/// Takes reports of services that are gone.
pub(super) struct Teller(UnboundedSender<Gone>);

impl Teller {
    /// Pauses the service soon. Returns `false` while the cluster has older nodes that do not know this command.
    pub(super) fn pause(&self, shared: &Shared, service: &Service, instance: &Instance) -> bool {
        if shared.registry().borrow().formats < Formats::V0_2 {
            return false;
        }
        let gone = Gone {
            service: service.name.clone(),
            instance: instance.id.clone(),
            url: Arc::clone(&instance.url),
            as_of: service.updated_at,
        };
        // The receiver may have ended because the node stops. The next attempt will report it again.
        let _ = self.0.send(gone);
        true
    }
}

/// Tells the cluster about services that are gone.
pub(super) struct Pauser {
    pub(super) shared: Arc<Shared>,
    pub(super) control: Arc<dyn Replicator<Command, Reply>>,
    pub(super) ids: Arc<dyn IdSource>,
    pub(super) abort: CancellationToken,
}

impl Pauser {
    /// Creates the channel between attempts and the pauser.
    pub(super) fn channel() -> (Teller, UnboundedReceiver<Gone>) {
        let (sender, receiver) = unbounded_channel();
        (Teller(sender), receiver)
    }

    /// Runs until the last attempt has ended.
    pub(super) async fn run(self, mut news: UnboundedReceiver<Gone>) {
        let abort = self.abort.clone();
        let tell = async {
            while let Some(gone) = news.recv().await {
                self.tell(gone).await;
            }
        };
        abort.run_until_cancelled(tell).await;
    }

    async fn tell(&self, gone: Gone) {
        // Many attempts may get this answer at the same time.
        let is_news = self
            .shared
            .service(&gone.service)
            .is_some_and(|service| !service.paused && service.updated_at == gone.as_of);
        if !is_news {
            return;
        }
        let (service, instance) = (gone.service.clone(), gone.instance.clone());
        let proposal = Submitted { request: self.ids.request_id(), command: Command::Gone(gone) };
        let deadline = self.shared.clock.instant() + TELL;
        match self.control.propose(proposal, deadline).await {
            Ok(Committed { reply: Reply::Changed(1), .. }) => tracing::warn!(
                %service, %instance,
                "an instance answered 410: deliveries are paused until the service registers again, or is resumed"
            ),
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%service, %error, "a service that is gone could not be paused; the next attempt reports it again");
            }
        }
    }
}
