//! A cluster of one.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_core::time::Timestamp;
use hub_node_workers::clock::{SystemTimeSource, TimeSource};
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::support::clock::SkewedClockMachine;
use crate::support::{Http, Receiver, TestNode, single_node};

/// An atomic batch may have 4 MiB, however many messages are in it, and not one byte more.
async fn takes_large_batches(http: &Http, url: &str) -> anyhow::Result<()> {
    const LIMIT: usize = 4 << 20;
    let url = format!("{url}/api/v1/messages/batch?atomic=true&allow_unregistered=true");
    let batch = |texts: &[String]| {
        let message = |text: &String| json!({"sender_service": "tester", "target_service": "nobody", "message_type": "t", "content": text});
        json!({"messages": texts.iter().map(message).collect::<Vec<_>>()})
    };
    let room = LIMIT - batch(&vec![String::new(); 1_000]).to_string().len();
    let mut texts = vec!["x".repeat(room / 1_000); 1_000];
    texts[0].push_str(&"x".repeat(room % 1_000));
    let (status, answer) = http.post(&url, batch(&texts)).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    texts[0].push('x');
    let (status, answer) = http.post(&url, batch(&texts)).await?;
    ensure!(status == StatusCode::PAYLOAD_TOO_LARGE, "{status}: {answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn takes_delivers_and_keeps_messages_over_a_restart() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let id = http.send_and_await_delivery(&node.url, "target", 1).await?;
    let seen = receiver.received();
    assert_eq!(seen.len(), 1);
    assert_eq!((&seen[0]["id"], &seen[0]["content"]["number"]), (&id.clone().into(), &1.into()));

    node.restart().await?;
    node.ready(&http).await?;
    http.wait_delivered(&node.url, &id).await?;
    http.send_and_await_delivery(&node.url, "target", 2).await?;
    takes_large_batches(&http, &node.url).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_jumps_an_hour_disturbs_nothing_and_is_said() -> anyhow::Result<()> {
    const HOUR: i64 = 3_600_000;
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let machine = SkewedClockMachine::default();
    let mut node = single_node(machine.clone(), folder.path(), &http, &receiver).await?;
    let mut last = Timestamp::EPOCH;
    for (number, jump) in [0, HOUR, -HOUR, 0].into_iter().enumerate() {
        machine.0.store(jump, Ordering::SeqCst);
        let id = http.send(&node.url, "target", number).await?;
        let message = http.wait_delivered(&node.url, &id).await?;
        let created: Timestamp = message["created_at"].as_str().unwrap_or_default().parse()?;
        let real = SystemTimeSource.wall();
        assert!(created >= last, "time stepped back from {last} to {created}");
        assert!(
            created.since(real).max(real.since(created)) < Duration::from_secs(120),
            "{created}, really {real}"
        );
        last = created;
        let (_, health) = http.get(&format!("{}/health", node.url)).await?;
        assert_eq!(
            health["checks"]["clock"]["status"],
            if jump == 0 { "ok" } else { "degraded" },
            "{health}"
        );
    }
    node.stop().await;
    Ok(())
}

const DAY: i64 = 24 * 3_600_000;

/// A message that expires in an hour arrives, and one with a delay of two seconds waits that long. The times
/// shown are right.
async fn durations_last(http: &Http, url: &str) -> anyhow::Result<()> {
    let send = async |more: Value| {
        let mut body = json!({"sender_service": "tester", "target_service": "target", "message_type": "t", "content": 1});
        body.as_object_mut().context("an object")?.extend(more.as_object().context("an object")?.clone());
        let (status, answer) = http.post(&format!("{url}/api/v1/messages"), body).await?;
        ensure!(status == StatusCode::ACCEPTED, "{status}: {answer}");
        Ok::<_, anyhow::Error>(answer["id"].as_str().context("no id")?.to_owned())
    };
    let lives = send(json!({"ttl_seconds": 3600})).await?;
    http.wait_delivered(url, &lives).await?;
    let sent = SystemTimeSource.instant();
    let waits = send(json!({"delay_seconds": 2})).await?;
    http.wait_delivered(url, &waits).await?;
    ensure!(sent.elapsed() >= Duration::from_millis(1_900), "it waited only {:?}", sent.elapsed());
    let sent = SystemTimeSource.instant();
    let date = SystemTimeSource.wall();
    let after = |seconds| date.plus(Duration::from_secs(seconds)).to_string();
    let dated = send(json!({"deliver_at": after(2), "expires_at": after(3600)})).await?;
    let message = http.wait_delivered(url, &dated).await?;
    ensure!(
        sent.elapsed() >= Duration::from_millis(1_500),
        "it arrived after {:?}: {message}",
        sent.elapsed()
    );
    for name in ["created_at", "processed_at"] {
        let shown: Timestamp = message[name].as_str().context("no date")?.parse()?;
        ensure!(
            shown.since(date).max(date.since(shown)) < Duration::from_secs(60),
            "{name} is {shown}, really {date}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_was_wrong_at_the_founding_spoils_no_duration() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let machine = SkewedClockMachine::default();
    machine.0.store(30 * DAY, Ordering::SeqCst);
    let mut node = single_node(machine, folder.path(), &http, &receiver).await?;
    // The clock is corrected, and the node starts again.
    node.restart().await?;
    node.ready(&http).await?;
    durations_last(&http, &node.url).await?;
    let join = [("raft.join", &*node.raft.clone())];
    let mut others = Vec::new();
    for name in ["b", "c"] {
        others.push(TestNode::start(&folder.path().join(name), &join).await?);
    }
    for other in &others {
        other.ready(&http).await?;
        durations_last(&http, &other.url).await?;
    }
    for node in others.iter_mut().chain([&mut node]) {
        node.stop().await;
    }
    Ok(())
}

/// The names and kinds of all metrics that a node shows after it has done a little of everything.
#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_metrics_is_known() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    http.send_and_await_delivery(&node.url, "target", 1).await?;
    let metrics = format!("{}/metrics", node.url);
    let shown = async {
        loop {
            let (_, text) = http.get(&metrics).await?;
            // Shown once the store was asked.
            if text.as_str().is_some_and(|text| text.contains("hub_service_backlog_messages")) {
                return anyhow::Ok(text);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let text = tokio::time::timeout(Duration::from_secs(30), shown).await??;
    let mut lines: Vec<&str> =
        text.as_str().unwrap_or_default().lines().filter(|line| line.starts_with("# ")).collect();
    lines.sort_unstable();
    insta::assert_snapshot!(lines.join("\n"));
    node.stop().await;
    Ok(())
}
