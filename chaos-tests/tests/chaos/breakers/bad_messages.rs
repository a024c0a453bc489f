//! A service with default settings fails some messages and takes all others.

use std::time::Duration;

use hub_chaos_tests::receiver::{POISON, Receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, wait};
use hyper::Method;
use serde_json::json;

use super::harness::{Harness, Store, TRANSITION_TIMEOUT};

/// The time between two good messages while they flow.
const FLOW_INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn bad_messages_do_not_stop_their_service() -> anyhow::Result<()> {
    scenario::run_concurrently("bad-messages", async |dir| Box::pin(bad_messages(dir, Store::Embedded)).await)
}

async fn bad_messages(dir: &TestDir, store: Store) -> anyhow::Result<()> {
    let harness = Harness::start_stable(dir, store).await?;
    futures::try_join!(one_alone(&harness), many_among_good_ones(&harness), many_alone(&harness))?;
    Ok(())
}

/// A service with default settings.
struct Service<'a> {
    harness: &'a Harness,
    name: &'static str,
    receiver: Receiver,
}

impl<'a> Service<'a> {
    async fn start(harness: &'a Harness, name: &'static str) -> anyhow::Result<Self> {
        let service = Self { harness, name, receiver: Receiver::start(Duration::ZERO).await? };
        service.register().await?;
        Ok(service)
    }

    async fn register(&self) -> anyhow::Result<()> {
        let body = json!({ "name": self.name, "url": self.receiver.url() });
        self.harness.call(0, Method::POST, "services/register", Some(&body)).await?.success().map(drop)
    }

    /// Sends bad messages in one batch, and returns their ids.
    async fn send_bad(&self, count: usize) -> anyhow::Result<Vec<String>> {
        let message = json!({ "target_service": self.name, "message_type": POISON, "content": 1 });
        let body = json!({ "messages": vec![message; count] });
        let response = self.harness.call(0, Method::POST, "messages/batch", Some(&body)).await?.success()?;
        let results = response.body["results"].as_array().into_iter().flatten();
        let ids: Vec<String> = results.filter_map(|result| Some(result["id"].as_str()?.to_owned())).collect();
        anyhow::ensure!(ids.len() == count, "{response:?}");
        Ok(ids)
    }

    /// Whether each of these messages has failed at least this often.
    fn has_failed(&self, ids: &[String], times: usize) -> bool {
        ids.iter().all(|id| self.receiver.arrived(id) >= times)
    }

    async fn deliver_good(&self) -> anyhow::Result<()> {
        let id = self.harness.post(0, self.name).await?;
        self.harness.wait_for_accepted(&self.receiver, &[id]).await
    }

    async fn has_never_opened(&self) -> anyhow::Result<()> {
        let events = self.harness.events(0, self.name).await?;
        anyhow::ensure!(events.items.is_empty(), "the breaker of {} has moved: {events:?}", self.name);
        Ok(())
    }
}

async fn one_alone(harness: &Harness) -> anyhow::Result<()> {
    let service = Service::start(harness, "one-alone").await?;
    let bad = service.send_bad(1).await?;
    wait::until("it fails five times", TRANSITION_TIMEOUT, async || {
        Ok(service.has_failed(&bad, 5).then_some(()))
    })
    .await?;
    service.deliver_good().await?;
    service.has_never_opened().await
}

async fn many_among_good_ones(harness: &Harness) -> anyhow::Result<()> {
    let service = Service::start(harness, "among-good").await?;
    let mut good = harness.post_many(harness.nodes(), service.name, 10).await?;
    harness.wait_for_accepted(&service.receiver, &good).await?;

    for count in [1, 5, 50] {
        let bad = service.send_bad(count).await?;
        wait::until("each fails twice while good ones flow", TRANSITION_TIMEOUT, async || {
            tokio::time::sleep(FLOW_INTERVAL).await;
            good.push(harness.post(0, service.name).await?);
            Ok(service.has_failed(&bad, 2).then_some(()))
        })
        .await?;
    }
    harness.wait_for_accepted(&service.receiver, &good).await?;
    service.has_never_opened().await
}

async fn many_alone(harness: &Harness) -> anyhow::Result<()> {
    let service = Service::start(harness, "many-alone").await?;
    // The nodes of these tests probe after a second, which may be before the good message is stored.
    let (path, settings) = ("circuit-breakers/many-alone/config", json!({ "reset_timeout_s": 60 }));
    harness.call(0, Method::PUT, path, Some(&settings)).await?.success()?;

    service.send_bad(50).await?;
    let is_closed = async || anyhow::Ok(harness.breaker(0, service.name).await?.is_closed());
    wait::until("the breaker opens", TRANSITION_TIMEOUT, async || Ok((!is_closed().await?).then_some(())))
        .await?;
    let good = harness.post(0, service.name).await?;
    // The probe then follows within seconds, instead of a minute.
    service.register().await?;
    harness.wait_for_accepted(&service.receiver, &[good]).await?;
    let events = wait::until("the breaker closes", TRANSITION_TIMEOUT, async || {
        let events = harness.events(0, service.name).await?;
        Ok((events.since(0, "probes_succeeded") > 0).then_some(events))
    })
    .await?;
    anyhow::ensure!(events.since(0, "probe_failed") == 0, "a probe has failed: {events:?}");
    Ok(())
}

mod extended {
    use super::*;

    /// A good message must get through the broker within three seconds of a burst of bad ones.
    mod exclusive {
        use super::*;

        #[test]
        fn bad_messages_do_not_stop_their_service_with_a_broker() -> anyhow::Result<()> {
            scenario::run_concurrently("bad-messages-rabbitmq", async |dir| {
                Box::pin(bad_messages(dir, Store::PostgresAndRabbitMq)).await
            })
        }
    }
}
