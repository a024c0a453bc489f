//! A new subscriber starts from the first publication, while publishing goes on and leaders are killed.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::try_join_all;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::{scenario, sizes, wait};
use hyper::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::api::Api;

/// Paces the publisher during the backfill. At full speed, it would take most of the processors.
const PAUSE_PER_PUBLICATION: Duration = Duration::from_millis(8);

/// What a subscriber has got.
#[derive(Default)]
struct Inbox {
    /// For each key, the number of its copies, and the id of the last.
    keys: HashMap<String, (usize, Value)>,
    total: usize,
}

impl Inbox {
    /// Only the last copy of a key may come again: its ack may have been lost.
    fn add(&mut self, copy: &Value) -> anyhow::Result<()> {
        let key = copy["ordering_key"].as_str().context("a copy has a key")?;
        let (count, last) = self.keys.entry(key.to_owned()).or_default();

        if copy["id"] != *last {
            anyhow::ensure!(copy["content"] == *count, "{copy} instead of number {count}");
            (*count, *last) = (*count + 1, copy["id"].clone());
            self.total += 1;
        }
        Ok(())
    }
}

fn run(name: &str, servers: Option<ServerSet>) -> anyhow::Result<()> {
    scenario::run_concurrently(name, async |dir| {
        let backends = try_join_all(servers.map(Backends::find)).await?;
        let environment: Vec<_> = backends.iter().flat_map(Backends::environment).collect();
        let mut cluster = Cluster::start_with(dir, 3, &[], &environment).await?;
        let api = Api::new(&cluster)?;
        tokio::try_join!(api.register_pull("old"), api.register_pull("new"), api.put("/topics/events"))?;
        api.put("/topics/events/subscriptions/old").await?;

        let (old, new) = (Mutex::default(), Mutex::default());
        tokio::select! {
            result = catch_up(&mut cluster, &api, [&old, &new], backends.is_empty()) => result,
            result = consume(&api, "old", &old) => result,
            result = consume(&api, "new", &new) => result,
        }
    })
}

async fn catch_up(
    cluster: &mut Cluster,
    api: &Api,
    [old, new]: [&Mutex<Inbox>; 2],
    is_embedded: bool,
) -> anyhow::Result<()> {
    let (stored, keys, rate) = sizes::current().backfill;
    let mut rounds = 0;
    while rounds * keys < stored {
        publish_round(api, rounds).await?;
        rounds += 1;
        has_received(old, rounds.saturating_sub(10) * keys).await?;
    }
    has_received(old, stored).await?;

    let since = json!({ "since": "2020-01-01T00:00:00Z", "rate_per_second": rate });
    api.call(Method::PUT, "/topics/events/subscriptions/new", Some(&since)).await?.success()?;

    let has_caught_up = AtomicBool::new(false);
    let publisher = async {
        while !has_caught_up.load(Ordering::Relaxed) {
            publish_round(api, rounds).await?;
            rounds += 1;

            // The old subscriber must not wait for the backfill.
            has_received(old, rounds * keys).await?;
            tokio::time::sleep(PAUSE_PER_PUBLICATION * u32::try_from(keys)?).await;
        }
        anyhow::Ok(())
    };
    let faults = async {
        kill_leaders(cluster, api, is_embedded).await?;
        let ended = wait_for_backfill(api, |backfill| backfill["holds_new_copies"] == false).await?;
        anyhow::ensure!(ended["done"] == stored && ended["matched"] == stored, "{ended}");
        has_caught_up.store(true, Ordering::Relaxed);
        Ok(())
    };
    tokio::try_join!(publisher, faults)?;

    publish_round(api, rounds).await?;
    tokio::try_join!(has_received(old, (rounds + 1) * keys), has_received(new, (rounds + 1) * keys)).map(drop)
}

/// Publishes the next number of each key.
async fn publish_round(api: &Api, number: usize) -> anyhow::Result<()> {
    let (_, keys, _) = sizes::current().backfill;
    let event = |key| {
        json!({
            "topic": "events", "message_type": "chaos.event", "ordering_key": format!("key-{key}"), "content": number,
            "idempotency_key": format!("{key}-{number}"),
        })
    };

    for batch in (0..keys).map(event).collect::<Vec<_>>().chunks(100) {
        api.post("/messages/batch", &json!({ "messages": batch })).await?;
    }
    Ok(())
}

async fn consume(api: &Api, service: &str, inbox: &Mutex<Inbox>) -> anyhow::Result<()> {
    loop {
        let copies = api.receive(service, 5).await?;
        copies.iter().try_for_each(|copy| inbox.lock().add(copy)).with_context(|| format!("at {service}"))?;

        let ids: Vec<_> = copies.iter().map(|copy| &copy["id"]).collect();
        if !ids.is_empty() {
            api.post("/messages/ack", &json!({ "ids": ids })).await?;
        }
    }
}

async fn has_received(inbox: &Mutex<Inbox>, count: usize) -> anyhow::Result<()> {
    let what = format!("a subscriber has {count} copies");
    wait::until(&what, sizes::current().limit / 2, async || Ok((inbox.lock().total >= count).then_some(())))
        .await
}

async fn wait_for_backfill(api: &Api, condition: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
    wait::until("the backfill goes on", sizes::current().limit / 2, async || {
        // The subscriptions are sorted by name.
        let backfill = api.get("/topics/events").await?["subscriptions"][0]["backfill"].take();
        Ok(condition(&backfill).then_some(backfill))
    })
    .await
}

/// Kills the leaders of the groups in turn, each while the job runs.
async fn kill_leaders(cluster: &mut Cluster, api: &Api, is_embedded: bool) -> anyhow::Result<()> {
    let (stored, ..) = sizes::current().backfill;
    let (.., kills) = sizes::current().job;

    for round in 0..kills {
        let leader = if is_embedded && round % 2 == 1 {
            cluster.messages_leader().await?
        } else {
            cluster.control_leader().await?
        };
        let goal = (round + 1) * stored / 6;
        let backfill =
            wait_for_backfill(api, |backfill| backfill["done"].as_u64() >= Some(goal as u64)).await?;

        cluster.kill(leader).await?;
        anyhow::ensure!(backfill["done"] != stored, "the job had ended when the leader died");
        cluster.restart(leader).await?;
        cluster.ready().await?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[test]
    fn a_new_subscriber_gets_each_key_whole_and_in_order_on_postgres() -> anyhow::Result<()> {
        run("backfill-postgres", Some(ServerSet::Postgres))
    }

    mod exclusive {
        use super::*;

        /// Beside other clusters, many writes of the job time out, and it can exceed the time limit.
        #[test]
        fn a_new_subscriber_gets_each_key_whole_and_in_order_while_leaders_are_killed() -> anyhow::Result<()>
        {
            run("backfill", None)
        }
    }
}
