//! Money moves between banks in sagas, and a schedule fires every second, while leaders die. The sum stays
//! the same, no saga stays open, each announces its end under one id, and each second has exactly one
//! message.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use futures::future::try_join_all;
use http_body_util::BodyExt;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::support::{DELIVERY_TIMEOUT, LOAD_TIMEOUT, unix_second};
use hub_chaos_tests::{scenario, sizes, wait};
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::api::Api;
use super::saga_banks::{BANKS, Banks, transfer};
use super::server::serve;

#[derive(Default)]
struct Records {
    banks: Banks,
    /// The status of each saga that has ended.
    outcomes: HashMap<String, String>,
    /// The ids of the end messages, by saga and status.
    ends: HashMap<(String, String), BTreeSet<String>>,
    /// The ids of the schedule's messages, by the second for which it fired.
    ticks: BTreeMap<i64, BTreeSet<String>>,
}

mod extended {
    use super::*;

    #[test]
    fn the_leader_may_die_between_any_two_steps_of_a_saga_or_a_firing() -> anyhow::Result<()> {
        scenario::run_concurrently("sagas-steps", async |dir| {
            run(Cluster::start(dir, 3, &[]).await?, async |cluster, _| {
                for point in [
                    "saga_moved",
                    "saga_sent",
                    "saga_discarded",
                    "saga_observed",
                    "saga_ended",
                    "schedule_fired",
                    "schedule_stored",
                ] {
                    let leader = cluster.kill_control_leader_at(point, 2).await?;
                    cluster.restart(leader).await?;
                    cluster.ready().await?;
                }
                Ok(())
            })
            .await
        })
    }

    #[test]
    fn sagas_and_firings_outlive_killed_and_frozen_leaders_on_postgres_with_a_retention_of_a_second()
    -> anyhow::Result<()> {
        scenario::run_concurrently("sagas-servers", async |dir| {
            let backends = Backends::find(ServerSet::Everything).await?;
            let cluster =
                Cluster::start_with(dir, 3, &["messages.retention=1s"], &backends.environment()).await?;
            run(cluster, async |cluster, records| {
                for _ in 0..sizes::current().leader_faults {
                    let leader = cluster.kill_control_leader().await?;
                    transferred(records).await?;
                    cluster.restart(leader).await?;
                    cluster.ready().await?;
                }
                // When it wakes up, it still reaches the database.
                let leader = cluster.control_leader().await?;
                let frozen = cluster.nodes.get(leader).context("the leader")?;
                frozen.freeze().await?;
                wait::until("another node leads", READY_TIMEOUT, async || {
                    Ok((cluster.control_leader().await? != leader).then_some(()))
                })
                .await?;
                transferred(records).await?;
                frozen.thaw()
            })
            .await
        })
    }
}

async fn run(
    mut cluster: Cluster,
    faults: impl AsyncFnOnce(&mut Cluster, &Mutex<Records>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let api = Api::new(&cluster)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    for name in (0..BANKS).map(|number| format!("bank-{number}")).chain(["timer".to_owned()]) {
        cluster.register(&name, &format!("http://{}", listener.local_addr()?)).await?;
    }
    let schedule = json!({ "every_seconds": 1, "message": { "target_service": "timer", "message_type": "tick", "content": 1 } });
    let created = api.call(Method::PUT, "/schedules/tick", Some(&schedule)).await?.success()?.body;

    let records = Arc::new(Mutex::new(Records::default()));
    let stop = AtomicBool::new(false);
    let faults = async {
        transferred(&records).await?;
        faults(&mut cluster, &records).await?;
        transferred(&records).await?;
        stop.store(true, Ordering::Relaxed);
        Ok(())
    };
    let load = async {
        let clients =
            (0..sizes::current().senders).map(|client| send_transfers(&api, &records, client, &stop));
        tokio::try_join!(try_join_all(clients), faults)?;
        verify_ends(&records).await?;
        verify_ticks(&api, &records, unix_second(&created["next_runs"][0])?).await
    };
    let shared = Arc::clone(&records);
    tokio::select! {
        result = load => result?,
        result = serve(listener, move |request| respond(request, Arc::clone(&shared))) => result?,
    }
    let open = api.get("/sagas").await?;
    anyhow::ensure!(open["items"] == json!([]), "sagas stay open: {open}");
    let records = records.lock();
    records.banks.verify(&records.outcomes)
}

async fn respond(
    request: Request<Incoming>,
    records: Arc<Mutex<Records>>,
) -> anyhow::Result<Response<String>> {
    let message: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let mut records = records.lock();
    let status = match message.pointer("/schedule/scheduled_at") {
        Some(time) => {
            records.ticks.entry(unix_second(time)?).or_default().insert(message["id"].to_string());
            200
        }
        None if message["message_type"] == "ended" => {
            let field = |name| message["content"][name].as_str().unwrap_or_default().to_owned();
            records
                .ends
                .entry((field("saga_id"), field("status")))
                .or_default()
                .insert(message["id"].to_string());
            200
        }
        None => records.banks.book(serde_json::from_value(message)?),
    };
    Ok(Response::builder().status(status).body(String::new())?)
}

async fn send_transfers(
    api: &Api,
    records: &Mutex<Records>,
    client: usize,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    for number in (client..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let key = format!("{client}-{number}");
        let mut saga = transfer(number);
        saga["sender_service"] = json!("bank-0");
        saga["on_end"] = json!({ "message_type": "ended" });

        let ended = wait::until("the saga ends", DELIVERY_TIMEOUT, async || {
            let response = api.call_with_key(Method::POST, "/sagas?wait=5", Some(&key), Some(&saga)).await?;
            anyhow::ensure!(response.status == 200, "{response:?}");
            Ok(Some(response))
        })
        .await?;
        records.lock().outcomes.insert(ended.text("id")?.to_owned(), ended.text("status")?.to_owned());
        tokio::time::sleep(sizes::current().pace).await;
    }
    Ok(())
}

async fn verify_ends(records: &Mutex<Records>) -> anyhow::Result<()> {
    wait::until("each saga has announced its end under one id", DELIVERY_TIMEOUT, async || {
        let records = records.lock();
        for outcome in records.outcomes.clone() {
            let ids = records.ends.get(&outcome);
            anyhow::ensure!(ids.is_some_and(|ids| ids.len() == 1), "{outcome:?}: {ids:?}");
        }
        Ok(Some(()))
    })
    .await
}

/// Waits until further sagas have ended.
async fn transferred(records: &Mutex<Records>) -> anyhow::Result<()> {
    let goal = records.lock().outcomes.len() + sizes::current().senders;
    wait::until("sagas go on", LOAD_TIMEOUT, async || {
        Ok((records.lock().outcomes.len() >= goal).then_some(()))
    })
    .await
}

/// Checks every second from `first` to the schedule's next run.
async fn verify_ticks(api: &Api, records: &Mutex<Records>, first: i64) -> anyhow::Result<()> {
    let last = unix_second(&api.get("/schedules/tick").await?["next_runs"][0])?;
    wait::until("every firing has arrived", DELIVERY_TIMEOUT, async || {
        let missing: Vec<_> =
            (first..=last).filter(|second| !records.lock().ticks.contains_key(second)).collect();
        anyhow::ensure!(missing.is_empty(), "missing: {missing:?}");
        Ok(Some(()))
    })
    .await?;
    let records = records.lock();
    let doubled: Vec<_> = records.ticks.iter().filter(|(_, ids)| ids.len() > 1).collect();
    anyhow::ensure!(doubled.is_empty(), "firings with several ids: {doubled:?}");
    Ok(())
}
