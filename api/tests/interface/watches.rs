//! Watching: long polls that wake on a change and on nothing else, streams, and their ends.

use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use futures::StreamExt;
use hub_core::control::{Command, HealthChange};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::ReadError;
use hub_core::registry::Health;
use hub_core::time::Timestamp;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::breakers::{init_cluster, trip};
use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, TestResponse, admin, token};

const WATCH: &str = "/api/v1/services/watch";
/// Longer than anything here takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

async fn watch(harness: &Harness, query: &str) -> TestResponse {
    let call = harness.call(Call::get(&format!("{WATCH}{query}")).admin());
    tokio::time::timeout(TIMEOUT, call).await.unwrap().expect(200)
}

fn names(answer: &TestResponse) -> Vec<String> {
    let items = answer.json()["items"].as_array().unwrap().clone();
    items.iter().map(|item| item["name"].as_str().unwrap().to_owned()).collect()
}

/// An entry that has nothing to do with services.
fn apply_unrelated(harness: &Harness) {
    harness.apply(Command::Remove { node: NodeId(77) });
}

/// Sets the health of the service's first instance.
pub fn health(harness: &Harness, name: &str, health: Health) {
    let service = name.parse().unwrap();
    let held = harness.fakes.control.view().services.get(&service).cloned().unwrap();
    let instance = held.instances.values().next().unwrap();
    let change = HealthChange { service, instance: instance.id.clone(), url: instance.url.clone(), health };
    harness.apply(Command::SetHealth(vec![change]));
}

/// Starts a watch, checks that it waits, runs `act`, and returns the response.
async fn while_waiting(harness: &Harness, query: &str, act: impl Future<Output = ()>) -> TestResponse {
    let call = watch(harness, query);
    tokio::pin!(call);
    let early = tokio::time::timeout(Duration::from_millis(100), &mut call).await;
    assert!(early.is_err(), "did not wait");
    act.await;
    call.await
}

#[tokio::test]
async fn a_watch_without_an_index_shows_what_is_there() {
    let harness = Harness::new();
    harness.register("stock").await;
    let first = watch(&harness, "").await;
    assert_eq!((names(&first), first.json()["index"].as_u64()), (vec!["stock".to_owned()], Some(1)));
    assert_eq!(first.header("hub-revision"), Some("1"));
    assert_eq!(first.header("hub-consistency"), Some("linearizable"));
    // There has been a change since this index, so the response comes at once.
    assert_eq!(names(&watch(&harness, "?index=0").await), ["stock"]);
}

#[tokio::test]
async fn a_watch_wakes_on_a_change_of_what_it_shows_and_on_nothing_else() {
    let harness = Harness::new();
    for (name, tag) in [("a", "blue"), ("b", "red")] {
        let body =
            json!({"name": name, "url": format!("http://{name}.test"), "tags": [tag], "health_check": {}});
        harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);
    }
    let index = |answer: &TestResponse| answer.json()["index"].as_u64().unwrap();
    let seen = index(&watch(&harness, "").await);
    let changed = while_waiting(&harness, &format!("?index={seen}&tag=blue&wait=60"), async {
        apply_unrelated(&harness);
        health(&harness, "b", Health::Critical);
        tokio::time::sleep(Duration::from_millis(50)).await;
        health(&harness, "a", Health::Warning);
    })
    .await;
    assert_eq!(changed.json()["items"][0]["status"], "warning");
    assert_eq!(changed.header("hub-consistency"), Some("stale"), "it may lag behind, and says so");
    assert_eq!(index(&changed), seen + 3);
    // Removing a service is a change, too.
    let gone = while_waiting(&harness, &format!("?index={}&wait=60", index(&changed)), async {
        harness.call(Call::delete("/api/v1/services/b").admin()).await.expect(204);
    })
    .await;
    assert_eq!(names(&gone), ["a"]);
    // If nothing changes, the same list comes when the wait is over.
    apply_unrelated(&harness);
    let same = watch(&harness, &format!("?index={}&wait=0", index(&gone))).await;
    assert_eq!((names(&same), index(&same)), (vec!["a".to_owned()], seen + 5));
}

#[tokio::test]
async fn a_watch_wakes_when_a_breaker_changes_how_a_service_is() {
    let harness = Harness::new();
    init_cluster(&harness, 3);
    harness.register("orders").await;
    harness.register("stock").await;
    let seen = watch(&harness, "").await.json()["index"].as_u64().unwrap();
    let mut events = Events::open(&harness, "?changes", None).await;
    assert_eq!(events.next().await.unwrap().1["items"][1]["status"], "passing");
    let changed =
        while_waiting(&harness, &format!("?index={seen}&wait=60"), async { trip(&harness, "stock") }).await;
    assert_eq!(changed.json()["items"][1]["status"], "critical");
    let (_, told) = events.next().await.unwrap();
    assert_eq!(told["changed"].as_array().unwrap().len(), 1, "{told}");
    assert_eq!(
        (&told["changed"][0]["name"], &told["changed"][0]["status"]),
        (&json!("stock"), &json!("critical"))
    );
}

#[tokio::test]
async fn a_watch_of_breakers_wakes_when_the_next_probe_comes_sooner() {
    const BREAKERS: &str = "/api/v1/circuit-breakers/watch";
    let harness = Harness::new();
    init_cluster(&harness, 3);
    let body = json!({"name": "stock", "url": "http://stock.test", "health_check": {}});
    harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);
    health(&harness, "stock", Health::Critical);
    trip(&harness, "stock");
    let before = harness.read(BREAKERS).await;
    let call = harness.call(Call::get(&format!("{BREAKERS}?index={}&wait=60", before["index"])).admin());
    tokio::pin!(call);
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut call).await.is_err(), "did not wait");
    health(&harness, "stock", Health::Passing);
    let after = tokio::time::timeout(TIMEOUT, call).await.unwrap().expect(200).json();
    assert_ne!(after["items"][0]["retry_at"], before["items"][0]["retry_at"]);
}

#[tokio::test]
async fn who_watches_is_answered_before_the_node_stops() {
    let harness = Harness::new();
    harness.register("stock").await;
    let told = while_waiting(&harness, "?index=1&wait=60", async { harness.hub.shutdown().announce() }).await;
    assert_eq!(names(&told), ["stock"]);
}

#[tokio::test]
async fn watches_do_not_take_the_places_of_others() {
    let harness = Harness::with(|options| options.max_watches = 1);
    harness.register("stock").await;
    let call = Call::get(&format!("{WATCH}?index=1&wait=60")).admin();
    let waiting = Box::pin(harness.call(call));
    let started = futures::future::select(waiting, Box::pin(tokio::time::sleep(Duration::from_millis(100))));
    let futures::future::Either::Right((_, waiting)) = started.await else { panic!("did not wait") };
    let refused = harness.call(Call::get(WATCH).admin()).await.expect(503).rejected(code::OVERLOADED);
    assert_eq!(refused.header("retry-after"), Some("1"));
    harness.call(Call::get("/api/v1/services").admin()).await.expect(200);
    // A client that leaves makes room.
    drop(waiting);
    watch(&harness, "").await;
}

#[tokio::test]
async fn bad_watches() {
    let harness = Harness::new();
    for query in ["index=x", "index=-1", "wait=61", "wait=a", "status=ill", "limit=3"] {
        let call = Call::get(&format!("{WATCH}?{query}")).admin();
        harness.call(call).await.expect(400).rejected(code::BAD_REQUEST);
    }
    harness.call(Call::get(WATCH)).await.expect(401).rejected(code::NO_TOKEN);
    let nobody = token("stock", &[]);
    harness.call(Call::get(WATCH).token(&nobody)).await.expect(403).rejected(code::SCOPE);
}

/// Reads the events of a stream.
struct Events {
    body: axum::body::BodyDataStream,
    text: String,
    /// The name of the last event.
    event: String,
}

impl Events {
    async fn open(harness: &Harness, query: &str, last: Option<u64>) -> Self {
        let mut request = Request::get(format!("{WATCH}{query}"))
            .header("host", "hub")
            .header("authorization", format!("Bearer {}", admin()))
            .header("accept", "text/html, text/event-stream;q=1");
        if let Some(last) = last {
            request = request.header("last-event-id", last.to_string());
        }
        let response = harness.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        assert_eq!(response.headers()["cache-control"], "no-store");
        let body = response.into_body().into_data_stream();
        Self { body, text: String::new(), event: String::new() }
    }

    /// The next event's id and content; `None` when the stream has ended.
    async fn next(&mut self) -> Option<(u64, Value)> {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name));
                let id = field("id: ");
                let data = field("data: ");
                let read = (id?.parse().unwrap(), serde_json::from_str(data?).unwrap());
                self.event = field("event: ").unwrap().to_owned();
                self.text = rest.to_owned();
                return Some(read);
            }
            let part = tokio::time::timeout(TIMEOUT, self.body.next()).await.unwrap()?;
            self.text.push_str(std::str::from_utf8(&part.unwrap()).unwrap());
        }
    }
}

#[tokio::test]
async fn a_stream_tells_every_change_and_can_be_resumed() {
    let harness = Harness::new();
    harness.register("a").await;
    let mut events = Events::open(&harness, "", None).await;
    let (first, shown) = events.next().await.unwrap();
    assert_eq!((first, shown["items"][0]["name"].as_str()), (1, Some("a")));
    assert_eq!(events.event, "services");
    harness.register("b").await;
    let (second, shown) = events.next().await.unwrap();
    assert_eq!((second, shown["items"].as_array().unwrap().len()), (2, 2));
    drop(events);
    harness.register("c").await;
    let mut events = Events::open(&harness, "?index=0", Some(second)).await;
    let (third, shown) = events.next().await.unwrap();
    assert_eq!((third, shown["items"].as_array().unwrap().len()), (3, 3));
    harness.hub.shutdown().announce();
    assert_eq!(events.next().await, None, "ends with the node");
}

#[tokio::test]
async fn events_have_true_dates_where_the_cluster_was_founded_a_day_ahead() {
    let harness = Harness::new();
    harness.fakes.clock.1.store(86_400_000, Ordering::SeqCst);
    harness.register("a").await;
    let shown = watch(&harness, "").await.json()["items"][0]["created_at"].clone();
    assert_eq!(shown, Timestamp::from_millis(NOW_MS - 86_400_000).to_string());
    let (_, event) = Events::open(&harness, "", None).await.next().await.unwrap();
    assert_eq!(event["items"][0]["created_at"], shown);
}

#[tokio::test]
async fn a_stream_can_tell_only_what_has_changed() {
    let harness = Harness::new();
    for name in ["a", "b", "c"] {
        let body = json!({"name": name, "url": format!("http://{name}.test"), "health_check": {}});
        harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);
    }
    let names = |list: &Value| -> Vec<String> {
        let list = list.as_array().unwrap().iter();
        list.map(|item| item["name"].as_str().or(item.as_str()).unwrap().to_owned()).collect()
    };
    let mut all = Events::open(&harness, "?changes=true", None).await;
    let mut well = Events::open(&harness, "?changes=true&status=passing", None).await;
    assert_eq!(names(&all.next().await.unwrap().1["items"]), ["a", "b", "c"]);
    assert_eq!((names(&well.next().await.unwrap().1["items"]).len(), &*well.event), (3, "services"));
    health(&harness, "b", Health::Critical);
    let (id, told) = all.next().await.unwrap();
    assert_eq!((&*all.event, told["index"].as_u64()), ("changes", Some(id)));
    assert_eq!((names(&told["changed"]), names(&told["removed"]).len()), (vec!["b".to_owned()], 0));
    assert_eq!(told["changed"][0]["status"], "critical");
    let told = well.next().await.unwrap().1;
    assert_eq!((names(&told["changed"]).len(), names(&told["removed"])), (0, vec!["b".to_owned()]));
    // A client that reads late gets everything at once.
    harness.call(Call::delete("/api/v1/services/c").admin()).await.expect(204);
    harness.register("d").await;
    let (last, told) = all.next().await.unwrap();
    assert_eq!(
        (names(&told["changed"]), names(&told["removed"])),
        (vec!["d".to_owned()], vec!["c".to_owned()])
    );
    drop(all);
    harness.register("e").await;
    let mut all = Events::open(&harness, "?changes=true", Some(last)).await;
    assert_eq!((names(&all.next().await.unwrap().1["items"]).len(), &*all.event), (4, "services"));
    let plain = Call::get(&format!("{WATCH}?changes=true")).admin();
    harness.call(plain).await.expect(400).rejected(code::BAD_REQUEST);
}

#[tokio::test]
async fn a_browser_comes_back_after_an_election_and_after_a_rush() {
    let leaderless = Harness::new();
    *leaderless.fakes.control.read_fault.lock() = Some(ReadError::NoLeader);
    let full = Harness::with(|options| options.max_in_flight = 0);
    for harness in [leaderless, full] {
        let stream = Call::get(WATCH).admin().header("accept", "text/event-stream");
        assert_eq!(harness.call(stream).await.expect(200).text(), "retry: 5000\n\n");
        harness.call(Call::get(WATCH).admin()).await.expect(503);
        // Some clients accept streams with every request. A response 200 would tell them that the message was
        // taken.
        let send =
            Call::post("/api/v1/messages").admin().header("accept", "application/json, text/event-stream");
        let message = json!({"target_service": "stock", "message_type": "a", "content": {}});
        harness.call(send.json(&message)).await.expect(503);
    }
}

#[tokio::test]
async fn a_stream_holds_a_place_until_its_client_leaves() {
    let harness = Harness::with(|options| options.max_watches = 1);
    let mut events = Events::open(&harness, "", None).await;
    events.next().await.unwrap();
    harness.call(Call::get(WATCH).admin()).await.expect(503).rejected(code::OVERLOADED);
    // A browser would never come back after a 503.
    let later =
        harness.call(Call::get(WATCH).admin().header("accept", "text/event-stream")).await.expect(200);
    assert_eq!(later.text(), "retry: 5000\n\n");
    drop(events);
    watch(&harness, "").await;
}
