//! What a target receives, and how each of its responses ends an attempt.

use hub_core::delivery::SettleOutcome;
use hub_core::id::SagaId;
use hub_core::message::{Attempt, AttemptOutcome, DeadReason, Extras, SagaExtras};
use hub_core::origin::{SagaOrigin, SagaPhase};
use hub_core::registry::Secret;
use hub_core::time::Timestamp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::target::{Action, Target};
use super::*;
use crate::testing::fake_network::{Listener, refusing_url};

#[tokio::test(start_paused = true)]
async fn a_target_gets_the_message_with_all_its_headers() {
    let target = Target::start(|_| Action::With(200, "x-any", "1".to_owned())).await;
    let harness = Harness::start(Options::default()).await;
    let mut registered = service("combat", &[&format!("{}/base", target.url)]);
    registered.delivery.headers =
        vec![("x-own".into(), "mine".into()), ("webhook-id".into(), "forged".into())];
    registered.secrets = vec![Secret {
        value: "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".into(),
        created_at: Timestamp::EPOCH,
        valid_until: None,
    }];
    harness.register(registered.clone());
    let mut message = harness.message("combat");
    message.metadata = Some(r#"{"correlation_id":"c1"}"#.into());
    message.message_type = "say \"hi\"".into();
    let context =
        "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-rojo=00f067aa0ba902b7,congo=t61rcWkgMzE";
    message.traceparent = Some(context.into());
    let created_at = message.created_at.to_string();
    let id = harness.send(message);
    let row = harness.wait_status(id, Status::Delivered).await;

    let got = target.requests().remove(0);
    assert_eq!(got.path, "/base/messages");
    assert_eq!(
        got.body,
        format!(
            r#"{{"id":"{id}","sender_service":"sender","target_service":"combat","message_type":"say \"hi\"","content":{{"b": 1.50, "a": [ ]}},"metadata":{{"correlation_id":"c1"}},"created_at":"{created_at}","attempt":1}}"#
        )
    );
    let header = |name: &str| got.headers[name].to_str().unwrap().to_owned();
    for (name, value) in [
        ("content-type", "application/json"),
        ("idempotency-key", &id.to_string()),
        ("webhook-id", &id.to_string()),
        ("hub-attempt", "1"),
        ("ce-id", &id.to_string()),
        ("ce-source", "sender"),
        ("ce-type", "say%20%22hi%22"),
        ("ce-time", &created_at),
        ("ce-specversion", "1.0"),
        ("x-own", "mine"),
    ] {
        assert_eq!(header(name), value, "{name}");
    }
    let timestamp: i64 = header("webhook-timestamp").parse().unwrap();
    let signature = hub_outbound::signature::sign(
        &registered.secrets,
        &id.to_string(),
        timestamp,
        got.body.as_bytes(),
        harness.clock.now(),
    );
    assert_eq!(header("webhook-signature"), signature.unwrap());
    // Nobody records the attempt, so the sender's span is the parent of the target's.
    assert_eq!(header("traceparent"), "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
    assert_eq!(header("tracestate"), "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE");

    let attempt = row.ends[0].attempt.clone().unwrap();
    assert_eq!((attempt.number, attempt.node, attempt.http_status), (1, NODE, Some(200)));
    assert_eq!(attempt.instance.unwrap().as_str(), "i0");
    assert_eq!(attempt.response.as_deref(), Some("why"));
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_response_decides_between_delivery_retry_and_dead_letter() {
    let cases: [(u16, Status, AttemptOutcome); 9] = [
        (200, Status::Delivered, AttemptOutcome::Delivered),
        (204, Status::Delivered, AttemptOutcome::Delivered),
        (302, Status::DeadLetter, AttemptOutcome::Failed),
        (404, Status::DeadLetter, AttemptOutcome::Failed),
        (400, Status::DeadLetter, AttemptOutcome::Rejected),
        (422, Status::DeadLetter, AttemptOutcome::Rejected),
        (408, Status::DeadLetter, AttemptOutcome::Failed),
        (500, Status::DeadLetter, AttemptOutcome::Failed),
        (429, Status::DeadLetter, AttemptOutcome::Failed),
    ];
    let harness = Harness::start(Options::default()).await;
    for (code, status, outcome) in cases {
        let target = Target::start(move |_| Action::Status(code)).await;
        let name = format!("answers-{code}");
        harness.register(service(&name, &[&target.url]));
        let id = harness.send(harness.message(&name));
        let row = harness.wait_status(id, status).await;
        let last = row.ends.last().unwrap();
        assert_eq!(last.attempt.as_ref().unwrap().outcome, outcome, "{code}");
        // The service has three retries.
        let attempts = if outcome == AttemptOutcome::Failed { 4 } else { 1 };
        assert_eq!((row.ends.len(), target.requests().len()), (attempts, attempts), "{code}");
        let reason = match code {
            400 | 422 => Some(DeadReason::Rejected),
            302 | 404 | 408 | 500 | 429 => Some(DeadReason::Exhausted),
            _ => None,
        };
        assert_eq!(last.outcome, reason.map_or(SettleOutcome::Delivered, SettleOutcome::Dead), "{code}");
        assert_eq!(last.error.is_some(), reason.is_some());
    }
    assert_eq!(harness.metric("hub_service_attempts_total"), 24.0);
    assert_eq!(harness.metric("hub_service_attempts_total"), 24.0);
    assert_eq!(harness.metric("hub_service_delivery_seconds"), 2.0, "what was delivered, once");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_deferral_with_an_invalid_value_is_a_retry() {
    let defers = |number| {
        if number == 0 { Action::With(202, "hub-defer", "10m".to_owned()) } else { Action::Status(202) }
    };
    let target = Target::start(defers).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let id = harness.send(harness.message("combat"));
    let row = harness.wait_status(id, Status::Delivered).await;
    let first = &row.ends[0];
    assert_eq!(first.attempt.as_ref().unwrap().outcome, AttemptOutcome::Failed);
    assert!(first.error.as_ref().unwrap().contains("Hub-Defer"));
    assert_eq!((row.ends.len(), target.requests().len()), (2, 2));
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_deferral_with_any_2xx_passes_the_claim_to_the_consumer_and_frees_the_slot() {
    let target = Target::start(|_| Action::With(200, "hub-defer", "600".to_owned())).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let sent_at = harness.clock.now();
    let id = harness.send(harness.message("combat"));
    harness.queue.wait("the deferral", |rows| rows.iter().any(|row| !row.ends.is_empty())).await;
    let end = harness.queue.row(id).ends.remove(0);
    assert!(
        matches!(end.outcome, SettleOutcome::Extend { until } if until.since(sent_at).as_secs() >= 600),
        "{end:?}"
    );
    assert!(end.urgent && end.attempt.is_none(), "{end:?}");
    assert_eq!(harness.metric("hub_consumer_leases_total"), 1.0);
    harness.finish().await;
}

/// Delivers a message with `keep_reply` to a target that writes these parts of a response, with a pause
/// between two.
async fn attempt_with_reply(parts: Vec<Vec<u8>>) -> Attempt {
    let mut listener = Listener::bind();
    let url = listener.url();
    let mut server = tokio::task::JoinSet::new();
    server.spawn(async move {
        let mut stream = listener.accept().await;
        stream.read_exact(&mut [0; 64]).await.unwrap();
        for part in parts {
            stream.write_all(&part).await.unwrap();
            // Longer than a delivery without a reply waits for a body.
            tokio::time::sleep(Duration::from_millis(1_200)).await;
        }
    });
    let harness = Harness::start(Options::default()).await;
    harness.register(service("oracle", &[&url]));
    let id = harness.send(Message { extras: Some(Extras::keeping_reply()), ..harness.message("oracle") });
    harness.queue.wait("the attempt", |rows| rows.iter().any(|row| !row.ends.is_empty())).await;
    let end = harness.queue.row(id).ends.remove(0);
    assert!(end.urgent);
    harness.finish().await;
    end.attempt.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_plain_text_reply_that_looks_like_a_number_is_kept_as_a_string() {
    let response = b"HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: 5\r\n\r\n12e45";

    let attempt = attempt_with_reply(vec![response.to_vec()]).await;

    assert_eq!(attempt.response.as_deref(), Some(r#""12e45""#));
}

#[tokio::test(start_paused = true)]
async fn a_reply_is_kept_whole_or_not_at_all() {
    let head = |status: u16, length: usize| {
        format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n").into_bytes()
    };
    let whole = |status, body: &[u8]| vec![[&head(status, body.len()), body].concat()];
    let longest = "a".repeat(65_536);
    let cut = (AttemptOutcome::Delivered, Some("reply_cut"), None);
    let cases = [
        (whole(200, longest.as_bytes()), (AttemptOutcome::Delivered, None, Some(longest.as_str()))),
        (whole(422, longest.as_bytes()), (AttemptOutcome::Rejected, None, Some(longest.as_str()))),
        (whole(500, longest.as_bytes()), (AttemptOutcome::Failed, None, longest.get(..1_024))),
        (vec![head(200, 4), b"slow".to_vec()], (AttemptOutcome::Delivered, None, Some("slow"))),
        (whole(200, b""), (AttemptOutcome::Delivered, None, None)),
        (whole(200, format!("{longest}a").as_bytes()), cut),
        (whole(200, b"a\0b"), cut),
        (whole(200, b"\xff"), cut),
        (vec![[head(200, 99), b"half".to_vec()].concat()], cut),
    ];
    let checks = cases.into_iter().enumerate().map(async |(number, (parts, expected))| {
        let attempt = attempt_with_reply(parts).await;
        let found = (attempt.outcome, attempt.error_class.as_deref(), attempt.response.as_deref());
        assert!(found == expected, "case {number}: {:?}", (found.0, found.1, found.2.map(str::len)));
    });
    futures::future::join_all(checks).await;
}

#[tokio::test(start_paused = true)]
async fn a_message_with_more_retries_than_it_may_have_becomes_a_dead_letter_without_a_call() {
    let target = Target::start(|_| Action::With(503, "retry-after", "2".to_owned())).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let id = harness.send(harness.message("combat"));
    harness.wait_status(id, Status::Retrying).await;
    harness.change("combat", |service| service.retry.max_retries = Some(0));
    let row = harness.wait_status(id, Status::DeadLetter).await;
    assert_eq!(
        (&row.ends[1].outcome, &row.ends[1].attempt),
        (&SettleOutcome::Dead(DeadReason::Exhausted), &None)
    );
    assert_eq!(target.requests().len(), 1);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn an_answer_whose_body_never_ends_delivers_once() {
    let mut listener = Listener::bind();
    let url = listener.url();
    let mut server = tokio::task::JoinSet::new();
    server.spawn(async move {
        let mut open = Vec::new();
        loop {
            let mut stream = listener.accept().await;
            stream.read_exact(&mut [0; 64]).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\nhalf").await.unwrap();
            open.push(stream);
        }
    });
    let harness = Harness::start(Options::default()).await;
    harness.register(service("endless", &[&url]));
    let id = harness.send(harness.message("endless"));
    let row = harness.wait_status(id, Status::Delivered).await;
    let attempt = row.ends[0].attempt.as_ref().unwrap();
    assert_eq!((row.ends.len(), attempt.http_status), (1, Some(200)));
    assert_eq!(attempt.response.as_deref(), Some("half"));
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn attempts_are_numbered_and_retried_until_delivered() {
    let target = Target::start(|number| Action::Status(if number < 2 { 500 } else { 200 })).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let id = harness.send(harness.message("combat"));
    let row = harness.wait_status(id, Status::Delivered).await;
    assert_eq!(row.retry_count, 2);
    let seen: Vec<_> =
        target.requests().iter().map(|got| got.headers["hub-attempt"].to_str().unwrap().to_owned()).collect();
    assert_eq!(seen, ["1", "2", "3"]);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_honoured_in_seconds_and_as_a_date_and_slows_the_target() {
    let in_an_hour = std::time::UNIX_EPOCH + Duration::from_secs(4_000_000_000);
    for (value, at_least) in
        [("30".to_owned(), 30), (httpdate::fmt_http_date(in_an_hour), 60 /* the policy's cap */)]
    {
        let target = Target::start(move |_| Action::With(503, "retry-after", value.clone())).await;
        let harness = Harness::start(Options::default()).await;
        harness.register(service("busy", &[&target.url]));
        let first = harness.send(harness.message("busy"));
        let before = harness.clock.now();
        let row = harness.wait_status(first, Status::Retrying).await;
        assert!(row.due.since(before) >= Duration::from_secs(at_least - 1), "{:?}", row.due.since(before));
        assert!(row.due.since(before) <= Duration::from_secs(61));
        // Another message for the same target is not even claimed.
        let second = harness.send(harness.message("busy"));
        harness.send_and_wait_elsewhere().await;
        assert_eq!(harness.queue.row(second).status, Status::Pending);
        assert_eq!(target.requests().len(), 1);
        harness.finish().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_not_there_was_certainly_not_reached() {
    let harness = Harness::start(Options::default()).await;
    let url = refusing_url();
    harness.register(service("absent", &[&url]));
    let id = harness.send(harness.message("absent"));
    let row = harness.wait_status(id, Status::DeadLetter).await;
    for end in &row.ends {
        let attempt = end.attempt.as_ref().unwrap();
        assert_eq!(attempt.outcome, AttemptOutcome::NotSent);
        assert_eq!(attempt.error_class.as_deref(), Some("connect"));
    }
    assert_eq!(row.ends.len(), 4);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_silent_may_have_got_it() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    let mut silent = service("silent", &[&target.url]);
    silent.delivery.timeout_ms = 200;
    silent.retry.max_retries = Some(0);
    harness.register(silent);
    let id = harness.send(harness.message("silent"));
    let row = harness.wait_status(id, Status::DeadLetter).await;
    assert_eq!(row.ends[0].attempt.as_ref().unwrap().outcome, AttemptOutcome::NoAnswer);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn an_address_that_is_refused_costs_no_retry_and_rests_the_target() {
    let harness = Harness::start(Options::default()).await;
    let target = Target::start(|_| Action::Status(200)).await;
    harness.register(service("nowhere", &[&target.url.replace("127.0.0.1", "0.0.0.0")]));
    let id = harness.send(harness.message("nowhere"));
    let row = harness.wait_status(id, Status::Retrying).await;
    assert_eq!(row.retry_count, 0);
    let attempt = row.ends[0].attempt.clone().unwrap();
    assert_eq!(attempt.outcome, AttemptOutcome::HubFault);
    assert_eq!(attempt.error_class.as_deref(), Some("guarded"));
    harness.send_and_wait_elsewhere().await;
    assert_eq!(harness.queue.row(id).ends.len(), 1);
    assert!(target.requests().is_empty());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_message_of_a_saga_that_a_restore_has_stopped_is_not_sent() {
    let target = Target::start(|_| Action::With(200, "x-any", "1".to_owned())).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("courier", &[&target.url]));
    let id = SagaId(uuid::Uuid::nil());
    harness.control_state.send_modify(|state| state.restored_sagas = imbl::OrdMap::unit(id, Timestamp::MAX));

    let origin = SagaOrigin { id, step: "ship".parse().unwrap(), phase: SagaPhase::Action };
    let saga = Some(SagaExtras::new(origin, "{}"));
    let mut message = harness.message("courier");
    message.extras = Some(Extras { saga, ..Extras::default() }.into());

    harness.wait_status(harness.send(message), Status::Expired).await;
    assert!(target.requests().is_empty());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_publication_is_not_sent_to_a_service_that_has_the_name_of_its_topic() {
    let target = Target::start(|_| Action::With(200, "x-any", "1".to_owned())).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("orders", &[&target.url]));
    let mut message = harness.message("orders");
    message.extras = Some(Extras { topic_as_of: Some(0), ..Extras::default() }.into());

    harness.wait_status(harness.send(message), Status::DeadLetter).await;

    assert!(target.requests().is_empty());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_is_retried_before_it_expires_unless_the_target_asks_for_a_longer_delay() {
    for (response, is_in_time) in
        [(Action::Status(409), true), (Action::With(409, "retry-after", "200".to_owned()), false)]
    {
        let target = Target::start(move |_| response.clone()).await;
        let harness = Harness::start(Options::default()).await;
        let mut combat = service("combat", &[&target.url]);
        (combat.retry.base_ms, combat.retry.cap_ms) = (u32::MAX, u32::MAX);
        harness.register(combat);
        let expires_at = harness.clock.now().plus(Duration::from_secs(100));

        let id = harness.send(Message { expires_at: Some(expires_at), ..harness.message("combat") });

        assert_eq!(harness.wait_status(id, Status::Retrying).await.due < expires_at, is_in_time);
    }
}
