//! A service with default settings fails some messages and takes all others.

use std::time::Duration;

use hub_chaos_tests::folder::Folder;
use hub_chaos_tests::receiver::{POISON, Receiver};
use hub_chaos_tests::{scenario, wait};
use hyper::Method;
use serde_json::json;

use super::arena::{Arena, MOVED, Store};

/// The time between two good messages while they flow.
const FLOW_INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn bad_messages_do_not_stop_their_service() -> anyhow::Result<()> {
    scenario::run_beside("bad-messages", async |folder| Box::pin(bad_messages(folder, Store::Embedded)).await)
}

#[test]
fn bad_messages_do_not_stop_their_service_with_a_broker() -> anyhow::Result<()> {
    scenario::run_beside("bad-messages-rabbitmq", async |folder| {
        Box::pin(bad_messages(folder, Store::PostgresAndRabbitMq)).await
    })
}

async fn bad_messages(folder: &Folder, store: Store) -> anyhow::Result<()> {
    let arena = Arena::calm(folder, store).await?;
    futures::try_join!(one_alone(&arena), many_among_good_ones(&arena), many_alone(&arena))?;
    Ok(())
}

/// A service with default settings.
struct Service<'a> {
    arena: &'a Arena,
    name: &'static str,
    receiver: Receiver,
}

impl<'a> Service<'a> {
    async fn start(arena: &'a Arena, name: &'static str) -> anyhow::Result<Self> {
        let service = Self { arena, name, receiver: Receiver::start(Duration::ZERO).await? };
        service.register().await?;
        Ok(service)
    }

    async fn register(&self) -> anyhow::Result<()> {
        let body = json!({ "name": self.name, "url": self.receiver.url() });
        self.arena.call(0, Method::POST, "services/register", Some(&body)).await?.success().map(drop)
    }

    /// Sends bad messages in one batch, and returns their ids.
    async fn send_bad(&self, count: usize) -> anyhow::Result<Vec<String>> {
        let message = json!({ "target_service": self.name, "message_type": POISON, "content": 1 });
        let body = json!({ "messages": vec![message; count] });
        let answer = self.arena.call(0, Method::POST, "messages/batch", Some(&body)).await?.success()?;
        let results = answer.body["results"].as_array().into_iter().flatten();
        let ids: Vec<String> = results.filter_map(|result| Some(result["id"].as_str()?.to_owned())).collect();
        anyhow::ensure!(ids.len() == count, "{answer:?}");
        Ok(ids)
    }

    /// Whether each of these messages has failed at least this often.
    fn has_failed(&self, ids: &[String], times: usize) -> bool {
        ids.iter().all(|id| self.receiver.arrived(id) >= times)
    }

    async fn deliver_good(&self) -> anyhow::Result<()> {
        let id = self.arena.post(0, self.name).await?;
        self.arena.taken(&self.receiver, &[id]).await
    }

    async fn has_never_opened(&self) -> anyhow::Result<()> {
        let events = self.arena.events(0, self.name).await?;
        anyhow::ensure!(events.items.is_empty(), "the breaker of {} has moved: {events:?}", self.name);
        Ok(())
    }
}

async fn one_alone(arena: &Arena) -> anyhow::Result<()> {
    let service = Service::start(arena, "one-alone").await?;
    let bad = service.send_bad(1).await?;
    wait::until("it fails five times", MOVED, async || Ok(service.has_failed(&bad, 5).then_some(()))).await?;
    service.deliver_good().await?;
    service.has_never_opened().await
}

async fn many_among_good_ones(arena: &Arena) -> anyhow::Result<()> {
    let service = Service::start(arena, "among-good").await?;
    let mut good = arena.posts(arena.nodes(), service.name, 10).await?;
    arena.taken(&service.receiver, &good).await?;
    for count in [1, 5, 50] {
        let bad = service.send_bad(count).await?;
        wait::until("each fails twice while good ones flow", MOVED, async || {
            tokio::time::sleep(FLOW_INTERVAL).await;
            good.push(arena.post(0, service.name).await?);
            Ok(service.has_failed(&bad, 2).then_some(()))
        })
        .await?;
    }
    arena.taken(&service.receiver, &good).await?;
    service.has_never_opened().await
}

async fn many_alone(arena: &Arena) -> anyhow::Result<()> {
    let service = Service::start(arena, "many-alone").await?;
    service.send_bad(50).await?;
    let is_closed = async || anyhow::Ok(arena.breaker(0, service.name).await?.is_closed());
    wait::until("the breaker opens", MOVED, async || Ok((!is_closed().await?).then_some(()))).await?;
    let good = arena.post(0, service.name).await?;
    // The probe then follows within seconds, instead of a minute.
    service.register().await?;
    arena.taken(&service.receiver, &[good]).await?;
    let events = wait::until("the breaker closes", MOVED, async || {
        let events = arena.events(0, service.name).await?;
        Ok((events.since(0, "probes_succeeded") > 0).then_some(events))
    })
    .await?;
    anyhow::ensure!(events.since(0, "probe_failed") == 0, "a probe has failed: {events:?}");
    Ok(())
}
