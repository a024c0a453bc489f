//! Keyed publications reach three subscribers while leaders are killed and a tenth of the attempts fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::support::{DELIVERY_TIMEOUT, LOAD_TIMEOUT};
use hub_chaos_tests::{scenario, sizes, wait};
use parking_lot::Mutex;
use serde_json::json;

use super::api::Api;
use super::ledger::{Ledger, SUBSCRIBERS};
use super::subscribers::Subscribers;

const KEYS: usize = 50;
/// How far a publisher runs ahead of its slowest subscriber.
const MAX_LAG: usize = 3;

fn run(name: &str, servers: Option<ServerSet>) -> anyhow::Result<()> {
    scenario::run_concurrently(name, async |dir| {
        let backends = try_join_all(servers.map(Backends::find)).await?;
        let environment: Vec<_> = backends.iter().flat_map(Backends::environment).collect();
        let mut cluster = Cluster::start_with(dir, 3, &[], &environment).await?;
        let api = Api::new(&cluster)?;
        let subscribers = Subscribers::register(&cluster, &api).await?;
        api.put("/topics/events").await?;
        for subscriber in SUBSCRIBERS {
            api.put(&format!("/topics/events/subscriptions/{subscriber}")).await?;
        }

        let ledger = Arc::default();
        let stop = AtomicBool::new(false);
        let faults = async {
            kill_leaders(&mut cluster, &ledger, backends.is_empty()).await?;
            stop.store(true, Ordering::Relaxed);
            Ok(())
        };
        let load = async {
            let publishers = (0..KEYS).map(|key| publish(&api, &ledger, format!("key-{key}"), &stop));
            tokio::try_join!(try_join_all(publishers), faults)?;
            drained(&api).await
        };
        tokio::select! {
            result = load => result?,
            result = subscribers.run(&api, &ledger) => result?,
        }
        ledger.lock().verify()
    })
}

async fn publish(api: &Api, ledger: &Mutex<Ledger>, key: String, stop: &AtomicBool) -> anyhow::Result<()> {
    let mut position = 0;
    while !stop.load(Ordering::Relaxed) {
        if ledger.lock().lag(&key) < MAX_LAG {
            let body = json!({
                "topic": "events", "message_type": "chaos.event", "ordering_key": key, "content": position,
                "idempotency_key": format!("{key}-{position}"),
            });
            let accepted = api.post("/messages", &body).await?;
            ledger.lock().publish(&key, accepted.text("id")?);
            position += 1;
        }
        tokio::time::sleep(sizes::current().calm_pace).await;
    }
    Ok(())
}

/// Kills the leaders of the groups in turn.
async fn kill_leaders(
    cluster: &mut Cluster,
    ledger: &Mutex<Ledger>,
    is_embedded: bool,
) -> anyhow::Result<()> {
    for round in 0..sizes::current().leader_faults {
        let goal = ledger.lock().attempts() + sizes::current().for_each_fault;
        wait::until("deliveries go on", LOAD_TIMEOUT, async || {
            Ok((ledger.lock().attempts() >= goal).then_some(()))
        })
        .await?;
        let leader = if is_embedded && round % 2 == 0 {
            cluster.messages_leader().await?
        } else {
            cluster.control_leader().await?
        };
        cluster.kill(leader).await?;
        anyhow::ensure!(ledger.lock().total_lag() > 0, "nothing was under way when the leader died");
        cluster.restart(leader).await?;
        cluster.ready().await?;
    }
    Ok(())
}

/// Waits until no publication and no copy is open.
async fn drained(api: &Api) -> anyhow::Result<()> {
    wait::until("all backlogs are empty", DELIVERY_TIMEOUT, async || {
        for name in ["events"].into_iter().chain(SUBSCRIBERS) {
            let backlog = api.get(&format!("/services/{name}/backlog")).await?;
            anyhow::ensure!(backlog["depth"] == 0, "{name}: {backlog}");
        }
        Ok(Some(()))
    })
    .await
}

mod extended {
    use super::*;

    #[test]
    fn subscribers_get_each_key_in_order_on_all_three_servers() -> anyhow::Result<()> {
        run("topic-servers", Some(ServerSet::Everything))
    }

    #[test]
    fn subscribers_get_each_key_in_order_while_leaders_are_killed() -> anyhow::Result<()> {
        run("topic", None)
    }

    #[test]
    fn subscribers_get_each_key_in_order_on_postgres() -> anyhow::Result<()> {
        run("topic-postgres", Some(ServerSet::Postgres))
    }
}
