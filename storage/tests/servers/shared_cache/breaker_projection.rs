//! Tests of the breaker projection in Redis: the conformance suite, the messages on the channel, and lost
//! data.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use hub_core::breaker::{Initiator, Transition, TransitionReason};
use hub_core::port::{BreakerProjection, BreakerSnapshot, Clock};
use hub_storage::redis::RedisBreakerProjection;
use hub_storage::suite::ManualClock;
use hub_storage::suite::projections::{Case, ProjectedBreaker, ProjectionHarness, breaker_snapshot, cases};
use hub_test_servers::{Kind, Namespace, Server};
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncCommands, AsyncConnectionConfig};
use serde_json::Value;

use super::support::{Cluster, long_timeout_options, wait_until, wait_until_local, wait_until_shared};

async fn connect(url: &str) -> MultiplexedConnection {
    // By default, the client waits half a second for an answer, which is too short on a busy machine.
    let limit = Some(Duration::from_secs(60));
    let config = AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    redis::Client::open(url).unwrap().get_multiplexed_async_connection_with_config(&config).await.unwrap()
}

async fn values(url: &str, hash: &str) -> Vec<(String, Value)> {
    let kept: Vec<(String, String)> = connect(url).await.hgetall(hash).await.unwrap();
    let mut kept: Vec<_> =
        kept.into_iter().map(|(name, value)| (name, serde_json::from_str(&value).unwrap())).collect();
    kept.sort_by(|(one, _), (other, _)| one.cmp(other));
    kept
}

async fn read_entries(url: String, hash: String) -> Vec<ProjectedBreaker> {
    let found = |(service, value): (String, Value)| {
        assert_eq!(value["service"], *service);
        assert_eq!(value["failure_count"], 7);
        assert_eq!(value["config"]["reset_timeout_s"], 60);
        ProjectedBreaker {
            service,
            state: value["state"].as_str().unwrap().to_owned(),
            epoch: value["epoch"].as_u64().unwrap(),
            reason: value["reason"].as_str().map(str::to_owned),
            last_failure: serde_json::from_value(value["last_failure_time"].clone()).unwrap(),
        }
    };
    values(&url, &hash).await.into_iter().map(found).collect()
}

async fn corrupt(url: String, hash: String) {
    let mut connection = connect(&url).await;
    for (service, mut value) in values(&url, &hash).await {
        value["state"] = "half_open".into();
        let _: () = connection.hset(&hash, service, value.to_string()).await.unwrap();
    }
}

async fn run(case: &Case, url: &str) {
    let before = long_timeout_options(url);
    let mut after = long_timeout_options(url);
    after.namespace.clone_from(&before.namespace);
    after.generation = before.generation + 1;
    let mut before = Cluster::new(before);
    let mut after = Cluster::new(after);
    let projections = Arc::new(RedisBreakerProjection::new(&before.connected_node(1).await));
    let place = (url.to_owned(), projections.hash().to_owned());
    let reader = place.clone();
    let writer = place.clone();
    let wiper = place;
    let kept = ProjectionHarness {
        projections,
        after_recovery: Arc::new(RedisBreakerProjection::new(&after.connected_node(1).await)),
        read_all: Arc::new(move || {
            let (url, hash) = reader.clone();
            Box::pin(async move { Ok(read_entries(url, hash).await) })
        }),
        corrupt: Arc::new(move || {
            let (url, hash) = writer.clone();
            Box::pin(async move {
                corrupt(url, hash).await;
                Ok(())
            })
        }),
        wipe: Arc::new(move || {
            let (url, hash) = wiper.clone();
            Box::pin(async move {
                let _: () = connect(&url).await.del(hash).await.unwrap();
                Ok(())
            })
        }),
    };
    if let Err(failure) = (case.run)(&kept).await {
        panic!("{}: {failure}", case.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_in_redis_pass_every_case() {
    let place = Namespace::on_shared(Kind::Redis).await.unwrap();
    let cases = cases();
    for case in &cases {
        run(case, place.url()).await;
    }
    println!("{} cases of the copies of breakers on Redis", cases.len());
}

/// A breaker with state transitions at these epochs.
fn with_transitions(service: &str, epochs: &[u64]) -> BreakerSnapshot {
    let mut made = breaker_snapshot(service.parse().unwrap(), *epochs.last().unwrap(), true);
    let record = Arc::make_mut(&mut made.record);
    let template = record.transitions.pop_back().unwrap();
    for epoch in epochs {
        let reason = TransitionReason::Votes { unhealthy: 2, objections: 1 };
        record.transitions.push_back(Transition {
            epoch: *epoch,
            reason,
            initiator: Initiator::Cluster,
            ..template.clone()
        });
    }
    made
}

/// Another program that listens to the channel.
struct Subscriber(PubSub);

impl Subscriber {
    async fn subscribe(url: &str, channel: &str) -> Self {
        let mut listening = redis::Client::open(url).unwrap().get_async_pubsub().await.unwrap();
        listening.subscribe(channel).await.unwrap();
        Self(listening)
    }

    /// The next transition: service and epoch.
    async fn next(&mut self) -> (String, u64) {
        let mut messages = self.0.on_message();
        let message =
            tokio::time::timeout(Duration::from_secs(60), messages.next()).await.expect("told").unwrap();
        let told: Value = serde_json::from_slice(message.get_payload_bytes()).unwrap();
        assert_eq!(
            (&told["why"], &told["unhealthy"], &told["by"]),
            (&"votes".into(), &2.into(), &"cluster".into())
        );
        (told["service"].as_str().unwrap().to_owned(), told["epoch"].as_u64().unwrap())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_breaker_transition_is_published_once_across_leader_changes() {
    let place = Namespace::on_shared(Kind::Redis).await.unwrap();
    let mut cluster = Cluster::new(long_timeout_options(place.url()));
    let one = cluster.connected_node(2).await;
    let other = cluster.connected_node(2).await;
    let one = RedisBreakerProjection::new(&one);
    let other = RedisBreakerProjection::new(&other);
    let mut subscriber = Subscriber::subscribe(place.url(), one.channel()).await;
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    let named = |epoch| ("a".to_owned(), epoch);
    // Transitions before the first entries are not published.
    one.write(vec![with_transitions("a", &[4, 5])], 10, deadline()).await.unwrap();
    one.finish(None, 10, deadline()).await.unwrap();
    one.write(vec![with_transitions("a", &[4, 5, 6, 7])], 11, deadline()).await.unwrap();
    assert_eq!((subscriber.next().await, subscriber.next().await), (named(6), named(7)));
    // This node dies before it has finished. The next one publishes what is new to the projection, including
    // transitions of new breakers.
    other
        .write(vec![with_transitions("a", &[4, 5, 6, 7, 8]), with_transitions("b", &[13])], 13, deadline())
        .await
        .unwrap();
    assert_eq!((subscriber.next().await, subscriber.next().await), (named(8), ("b".to_owned(), 13)));
    // The first node returns and does not know about this.
    one.write(vec![with_transitions("a", &[4, 5, 6, 7, 8])], 12, deadline()).await.unwrap();
    other.write(vec![with_transitions("b", &[13])], 13, deadline()).await.unwrap();
    other.finish(None, 13, deadline()).await.unwrap();
    // Everything is lost: the entries are written again, and nothing is published twice.
    assert!(other.is_intact(2, 13, deadline()).await.unwrap());
    let _: () =
        connect(place.url()).await.del(&[other.hash(), &format!("{}:mark", other.hash())]).await.unwrap();
    assert!(!other.is_intact(2, 13, deadline()).await.unwrap());
    other
        .write(vec![with_transitions("a", &[8]), with_transitions("b", &[13])], 13, deadline())
        .await
        .unwrap();
    other.finish(None, 13, deadline()).await.unwrap();
    assert!(other.is_intact(2, 13, deadline()).await.unwrap());
    other.write(vec![with_transitions("a", &[8, 9])], 14, deadline()).await.unwrap();
    assert_eq!(subscriber.next().await, named(9), "and nothing between");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_values_under_the_projections_keys_are_replaced() {
    let place = Namespace::on_shared(Kind::Redis).await.unwrap();
    let mut cluster = Cluster::new(long_timeout_options(place.url()));
    let copies = RedisBreakerProjection::new(&cluster.connected_node(1).await);
    let mut connection = connect(place.url()).await;
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    let mark = format!("{}:mark", copies.hash());
    let _: () = connection.set(copies.hash(), "junk").await.unwrap();
    let _: () = connection.rpush(&mark, "junk").await.unwrap();
    for junk in ["", "junk", "[]", "{}", "{\"generation\":{},\"revision\":null,\"epoch\":1}"] {
        copies.write(vec![with_transitions("a", &[5])], 10, deadline()).await.unwrap();
        assert_eq!(values(place.url(), copies.hash()).await[0].1["epoch"], 5);
        let _: () = connection.hset(copies.hash(), "a", junk).await.unwrap();
        let _: () = connection.set(&mark, junk).await.unwrap();
        assert!(!copies.is_intact(1, 10, deadline()).await.unwrap(), "{junk}");
    }
    copies.finish(Some(Vec::new()), 10, deadline()).await.unwrap();
    assert_eq!(values(place.url(), copies.hash()).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_projection_does_not_call_a_redis_that_is_down() {
    let server = Server::launch(Kind::Redis).await.unwrap();
    let mut cluster = Cluster::new(long_timeout_options(&server.url()));
    let node = cluster.connected_node(1).await;
    let copies = RedisBreakerProjection::new(&node);
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    copies.write(vec![with_transitions("a", &[5])], 10, deadline()).await.unwrap();
    server.kill().await.unwrap();
    let error =
        copies.write(vec![with_transitions("a", &[6])], 11, deadline()).await.unwrap_err().to_string();
    assert!(error.contains("reached"), "{error}");
    wait_until_local(&node).await;
    let error =
        copies.write(vec![with_transitions("a", &[6])], 11, deadline()).await.unwrap_err().to_string();
    assert!(error.contains("not in use"), "{error}");
    server.start().await.unwrap();
    wait_until_shared(&node).await;
    wait_until("written", async || {
        copies.write(vec![with_transitions("a", &[6])], 11, deadline()).await.ok()
    })
    .await;
    assert_eq!(values(&server.url(), copies.hash()).await[0].1["epoch"], 6);
}
