//! Tests of breaker copies in Redis: the conformance suite, the messages on the channel, and lost data.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use hub_core::breaker::{Transition, Who, Why};
use hub_core::port::{BreakerCopies, BreakerCopy, Clock};
use hub_storage::redis::Copies;
use hub_storage::suite::ManualClock;
use hub_storage::suite::copying::{Case, Found, Kept, cases, copy};
use hub_test_servers::{Kind, Place, Server};
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncCommands, AsyncConnectionConfig};
use serde_json::Value;

use super::support::{Cluster, patient, shares, stands_alone, until};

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

async fn look(url: String, hash: String) -> Vec<Found> {
    let found = |(service, value): (String, Value)| {
        assert_eq!(value["service"], *service);
        assert_eq!(value["failure_count"], 7);
        assert_eq!(value["config"]["reset_timeout_s"], 60);
        Found {
            service,
            state: value["state"].as_str().unwrap().to_owned(),
            epoch: value["epoch"].as_u64().unwrap(),
            reason: value["reason"].as_str().map(str::to_owned),
            last_failure: serde_json::from_value(value["last_failure_time"].clone()).unwrap(),
        }
    };
    values(&url, &hash).await.into_iter().map(found).collect()
}

async fn spoil(url: String, hash: String) {
    let mut connection = connect(&url).await;
    for (service, mut value) in values(&url, &hash).await {
        value["state"] = "half_open".into();
        let _: () = connection.hset(&hash, service, value.to_string()).await.unwrap();
    }
}

async fn run(case: &Case, url: &str) {
    let before = patient(url);
    let mut after = patient(url);
    after.namespace.clone_from(&before.namespace);
    after.generation = before.generation + 1;
    let mut before = Cluster::new(before);
    let mut after = Cluster::new(after);
    let copies = Arc::new(Copies::new(&before.sharing(1).await));
    let place = (url.to_owned(), copies.hash().to_owned());
    let reader = place.clone();
    let writer = place.clone();
    let wiper = place;
    let kept = Kept {
        copies,
        anew: Arc::new(Copies::new(&after.sharing(1).await)),
        look: Arc::new(move || {
            let (url, hash) = reader.clone();
            Box::pin(async move { Ok(look(url, hash).await) })
        }),
        spoil: Arc::new(move || {
            let (url, hash) = writer.clone();
            Box::pin(async move {
                spoil(url, hash).await;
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
    let place = Place::on_shared(Kind::Redis).await.unwrap();
    let cases = cases();
    for case in &cases {
        run(case, place.url()).await;
    }
    println!("{} cases of the copies of breakers on Redis", cases.len());
}

/// A breaker with state transitions at these epochs.
fn moved(service: &str, epochs: &[u64]) -> BreakerCopy {
    let mut made = copy(service.parse().unwrap(), *epochs.last().unwrap(), true);
    let record = Arc::make_mut(&mut made.record);
    let template = record.transitions.pop_back().unwrap();
    for epoch in epochs {
        let why = Why::Votes { unhealthy: 2, objections: 1 };
        record.transitions.push_back(Transition {
            epoch: *epoch,
            why,
            who: Who::Cluster,
            ..template.clone()
        });
    }
    made
}

/// Another program that listens to the channel.
struct Listener(PubSub);

impl Listener {
    async fn to(url: &str, channel: &str) -> Self {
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
async fn each_move_is_told_once_whoever_leads() {
    let place = Place::on_shared(Kind::Redis).await.unwrap();
    let mut cluster = Cluster::new(patient(place.url()));
    let one = cluster.sharing(2).await;
    let other = cluster.sharing(2).await;
    let one = Copies::new(&one);
    let other = Copies::new(&other);
    let mut listener = Listener::to(place.url(), one.channel()).await;
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    let named = |epoch| ("a".to_owned(), epoch);
    // Transitions before the first copies are not published.
    one.write(vec![moved("a", &[4, 5])], 10, deadline()).await.unwrap();
    one.finish(None, 10, deadline()).await.unwrap();
    one.write(vec![moved("a", &[4, 5, 6, 7])], 11, deadline()).await.unwrap();
    assert_eq!((listener.next().await, listener.next().await), (named(6), named(7)));
    // This node dies before it has finished. The next one publishes what is new to the copies, including transitions of new
    // breakers.
    other.write(vec![moved("a", &[4, 5, 6, 7, 8]), moved("b", &[13])], 13, deadline()).await.unwrap();
    assert_eq!((listener.next().await, listener.next().await), (named(8), ("b".to_owned(), 13)));
    // The first node returns and does not know about this.
    one.write(vec![moved("a", &[4, 5, 6, 7, 8])], 12, deadline()).await.unwrap();
    other.write(vec![moved("b", &[13])], 13, deadline()).await.unwrap();
    other.finish(None, 13, deadline()).await.unwrap();
    // Everything is lost: the copies are written again, and nothing is published twice.
    assert!(other.intact(2, 13, deadline()).await.unwrap());
    let _: () =
        connect(place.url()).await.del(&[other.hash(), &format!("{}:mark", other.hash())]).await.unwrap();
    assert!(!other.intact(2, 13, deadline()).await.unwrap());
    other.write(vec![moved("a", &[8]), moved("b", &[13])], 13, deadline()).await.unwrap();
    other.finish(None, 13, deadline()).await.unwrap();
    assert!(other.intact(2, 13, deadline()).await.unwrap());
    other.write(vec![moved("a", &[8, 9])], 14, deadline()).await.unwrap();
    assert_eq!(listener.next().await, named(9), "and nothing between");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn junk_under_the_names_is_replaced() {
    let place = Place::on_shared(Kind::Redis).await.unwrap();
    let mut cluster = Cluster::new(patient(place.url()));
    let copies = Copies::new(&cluster.sharing(1).await);
    let mut connection = connect(place.url()).await;
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    let mark = format!("{}:mark", copies.hash());
    let _: () = connection.set(copies.hash(), "junk").await.unwrap();
    let _: () = connection.rpush(&mark, "junk").await.unwrap();
    for junk in ["", "junk", "[]", "{}", "{\"generation\":{},\"revision\":null,\"epoch\":1}"] {
        copies.write(vec![moved("a", &[5])], 10, deadline()).await.unwrap();
        assert_eq!(values(place.url(), copies.hash()).await[0].1["epoch"], 5);
        let _: () = connection.hset(copies.hash(), "a", junk).await.unwrap();
        let _: () = connection.set(&mark, junk).await.unwrap();
        assert!(!copies.intact(1, 10, deadline()).await.unwrap(), "{junk}");
    }
    copies.finish(Some(Vec::new()), 10, deadline()).await.unwrap();
    assert_eq!(values(place.url(), copies.hash()).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_that_is_away_is_not_asked() {
    let server = Server::launch(Kind::Redis).await.unwrap();
    let mut cluster = Cluster::new(patient(&server.url()));
    let node = cluster.sharing(1).await;
    let copies = Copies::new(&node);
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    copies.write(vec![moved("a", &[5])], 10, deadline()).await.unwrap();
    server.kill().await.unwrap();
    let error = copies.write(vec![moved("a", &[6])], 11, deadline()).await.unwrap_err().to_string();
    assert!(error.contains("reached"), "{error}");
    stands_alone(&node).await;
    let error = copies.write(vec![moved("a", &[6])], 11, deadline()).await.unwrap_err().to_string();
    assert!(error.contains("not in use"), "{error}");
    server.start().await.unwrap();
    shares(&node).await;
    until("written", async || copies.write(vec![moved("a", &[6])], 11, deadline()).await.ok()).await;
    assert_eq!(values(&server.url(), copies.hash()).await[0].1["epoch"], 6);
}
