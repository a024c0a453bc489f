//! Tests of Redis failures: what the nodes do meanwhile, and that they recover by themselves.

use std::time::Duration;

use hub_core::limit::LimitOutcome;
use hub_core::port::Clock;
use hub_storage::redis::{CacheMode, ClientError, Endpoint, Options, probe};
use hub_storage::suite::ManualClock;
use hub_test_servers::{Kind, Server};

use super::support::{
    Cluster, count_granted, long_timeout_options, no_refill_rate, take, wait_until_local, wait_until_shared,
};

const TIMEOUT: Duration = Duration::from_secs(20);

async fn server() -> Server {
    Server::launch(Kind::Redis).await.unwrap()
}

async fn command(server: &Server, words: &[&str]) -> String {
    server.redis(words).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_redis_resets_the_limits_and_stays_in_use() {
    let server = server().await;
    let mut cluster = Cluster::new(long_timeout_options(&server.url()));
    let one = cluster.connected_node(2).await;
    let other = cluster.connected_node(2).await;
    assert_eq!(
        count_granted(&one, "a", no_refill_rate(4), 3).await
            + count_granted(&other, "a", no_refill_rate(4), 3).await,
        4
    );
    for what in [&["FLUSHALL"][..], &["SCRIPT", "FLUSH"]] {
        assert_eq!(command(&server, &["EXISTS", "nothing"]).await, "0");
        command(&server, what).await;
        if what[0] == "FLUSHALL" {
            assert_eq!(command(&server, &["DBSIZE"]).await, "0", "it was emptied");
            assert_eq!(
                take(&other, "a", no_refill_rate(4), 4).await.outcome,
                LimitOutcome::Granted,
                "all permits again"
            );
        }
        assert_eq!(take(&one, "a", no_refill_rate(4), 1).await.outcome, LimitOutcome::Rejected, "counted on");
    }
    for node in [one, other] {
        assert_eq!((node.mode(), node.counts().fallbacks), (CacheMode::Shared, 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_values_under_a_rate_key_cost_no_permits() {
    let server = server().await;
    let options = long_timeout_options(&server.url());
    let key = format!("{}:rate:caller:a", options.namespace);
    let mut cluster = Cluster::new(options);
    let node = cluster.connected_node(1).await;
    for junk in ["nonsense", "nan", "-nan", "inf", "1e300", "-5", ""] {
        command(&server, &["SET", &key, junk]).await;
        let ruling = take(&node, "a", no_refill_rate(2_000), 1).await;
        assert_eq!((ruling.outcome, ruling.remaining), (LimitOutcome::Granted, 1_999), "{junk:?}");
    }
    command(&server, &["DEL", &key]).await;
    command(&server, &["RPUSH", &key, "x"]).await;
    let ruling = take(&node, "a", no_refill_rate(2_000), 1).await;
    assert_eq!((ruling.outcome, ruling.remaining), (LimitOutcome::Granted, 1_999), "a list");
    assert_eq!(node.counts().local, 0, "decided by redis");
    assert_eq!(node.mode(), CacheMode::Shared);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_redis_is_dead_each_node_gives_its_share() {
    let server = server().await;
    let mut cluster = Cluster::new(long_timeout_options(&server.url()));
    let nodes =
        [cluster.connected_node(3).await, cluster.connected_node(3).await, cluster.connected_node(3).await];
    assert_eq!(count_granted(&nodes[0], "a", no_refill_rate(9), 12).await, 9, "the whole, while shared");
    server.kill().await.unwrap();
    assert!(!server.is_ready().await, "it was killed");
    let mut given = 0;
    for node in &nodes {
        given += count_granted(node, "b", no_refill_rate(9), 9).await;
    }
    assert_eq!(given, 9, "three nodes, three each");
    for node in &nodes {
        wait_until_local(node).await;
        assert_eq!(node.counts().fallbacks, 1, "said once");
    }
    server.start().await.unwrap();
    for node in &nodes {
        wait_until_shared(node).await;
    }
    assert_eq!(count_granted(&nodes[1], "c", no_refill_rate(9), 12).await, 9, "the whole again");
}

/// A frozen Redis accepts connections but never answers: the worst kind of slow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_do_not_each_wait_for_a_frozen_redis() {
    let server = server().await;
    let mut options = long_timeout_options(&server.url());
    options.timeout = Duration::from_millis(300);
    let mut cluster = Cluster::new(options);
    let node = cluster.connected_node(1).await;
    server.pause().await.unwrap();
    let given = tokio::time::timeout(TIMEOUT, count_granted(&node, "a", no_refill_rate(50), 1_000)).await;
    assert_eq!(given.unwrap(), 50, "a thousand requests did not each wait");
    let reason = wait_until_local(&node).await;
    assert!(reason.contains("did not answer"), "{reason}");
    server.unpause().await.unwrap();
    wait_until_shared(&node).await;
    assert!(command(&server, &["DBSIZE"]).await.parse::<u32>().unwrap() > 0, "it answers again");
}

/// Redis answers, but too late: the node continues without it, and uses it again when it is fast enough.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_redis_is_used_again_once_it_answers_in_time() {
    let server = Server::launch_with(Kind::Redis, &["--enable-debug-command", "yes"]).await.unwrap();
    let mut options = long_timeout_options(&server.url());
    options.timeout = Duration::from_millis(300);
    let mut cluster = Cluster::new(options);
    let node = cluster.connected_node(1).await;
    let asking = async {
        while node.counts().fallbacks == 0 {
            take(&node, "a", no_refill_rate(1), 1).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        wait_until_local(&node).await
    };
    let (_, reason) = tokio::join!(server.redis(&["DEBUG", "SLEEP", "3"]), asking);
    assert!(reason.contains("did not answer"), "{reason}");
    wait_until_shared(&node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_connection_is_reopened_without_a_failure() {
    let server = server().await;
    let mut cluster = Cluster::new(long_timeout_options(&server.url()));
    let node = cluster.connected_node(1).await;
    for left in (0..5).rev() {
        let killed = command(&server, &["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).await;
        assert!(killed.parse::<u32>().unwrap() >= 1, "a connection was closed: {killed}");
        let ruling = take(&node, "a", no_refill_rate(5), 1).await;
        assert_eq!((ruling.outcome, ruling.remaining), (LimitOutcome::Granted, left));
    }
    assert_eq!((node.counts().fallbacks, node.counts().local), (0, 0));
}

/// Redis is restarted repeatedly under load: every request is answered, and Redis decides again in the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_under_load_fail_nobody() {
    let server = server().await;
    let mut cluster = Cluster::new(long_timeout_options(&server.url()));
    let nodes = [cluster.connected_node(2).await, cluster.connected_node(2).await];
    let stop = tokio_util::sync::CancellationToken::new();
    let load = async {
        let mut asked = 0_u32;
        while !stop.is_cancelled() {
            for node in &nodes {
                take(node, "a", no_refill_rate(10), 1).await;
                asked += 1;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        asked
    };
    let faults = async {
        for _ in 0..2 {
            server.restart().await.unwrap();
            for node in &nodes {
                wait_until_shared(node).await;
            }
        }
        stop.cancel();
    };
    let (asked, ()) = tokio::join!(load, faults);
    let fallbacks: u64 = nodes.iter().map(|node| node.counts().fallbacks).sum();
    assert!(asked > 10 && fallbacks >= 2, "{asked} asked, {fallbacks} falls");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_fault_of_redis_is_reported_with_its_remedy() {
    let server = server().await;
    let url = server.url();
    let without = url.replace(":message_hub@", "");
    let wrong = url.replace(":message_hub@", ":wrong@");
    let limited = url.replace(":message_hub@", "reader:secret@");
    command(&server, &["ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@read"]).await;
    for (url, said) in [
        (&without, "password"),
        (&wrong, "password"),
        (&limited, "may not do"),
        (&url.replace("/0", "/99999"), "answered"),
        (&"redis://127.0.0.1:1/".to_owned(), "cannot be reached"),
        (&"redis://no-such-host.invalid/".to_owned(), "cannot be reached"),
    ] {
        let fault = run_probe(url).await.unwrap_err().to_string();
        assert!(fault.contains(said), "{fault}");
        let mut cluster = Cluster::new(long_timeout_options(url));
        let node = cluster.node(1);
        let reason = wait_until_local(&node).await;
        assert!(reason.contains(said), "{reason}");
        assert!(!reason.contains("secret") && !reason.contains("wrong"), "{reason}");
        assert_eq!(count_granted(&node, "a", no_refill_rate(3), 5).await, 3, "it limits by itself");
    }
    for (make, said, unmake) in [
        (&["REPLICAOF", "127.0.0.1", "1"][..], "read-only", &["REPLICAOF", "NO", "ONE"][..]),
        (&["CONFIG", "SET", "maxmemory", "1"], "memory is full", &["CONFIG", "SET", "maxmemory", "0"]),
    ] {
        let mut cluster = Cluster::new(long_timeout_options(&url));
        let node = cluster.connected_node(1).await;
        command(&server, make).await;
        assert_eq!(count_granted(&node, "a", no_refill_rate(3), 5).await, 3, "it limits by itself");
        let reason = wait_until_local(&node).await;
        assert!(reason.contains(said), "{reason}");
        command(&server, unmake).await;
        wait_until_shared(&node).await;
    }
}

async fn run_probe(url: &str) -> Result<hub_storage::redis::Report, ClientError> {
    let options = Options::new(Endpoint::parse(url).unwrap(), "test:{probe}".to_owned());
    probe(&options, &ManualClock::default(), TIMEOUT).await
}

/// A user that may count but not publish breaker transitions: new users may not use any channel.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_probe_finds_a_missing_permission_to_publish() {
    let server = server().await;
    let url = server.url().replace(":message_hub@", "counter:secret@");
    command(&server, &["ACL", "SETUSER", "counter", "on", ">secret", "~test:*", "+@all"]).await;
    let mut cluster = Cluster::new(long_timeout_options(&url));
    assert_eq!(count_granted(&cluster.connected_node(1).await, "a", no_refill_rate(3), 5).await, 3);
    let fault = run_probe(&url).await.unwrap_err();
    assert!(matches!(fault, ClientError::Permission(_)), "{fault}");
    command(&server, &["ACL", "SETUSER", "counter", "&test:*"]).await;
    run_probe(&url).await.unwrap();
    assert_eq!(command(&server, &["KEYS", "*trial*"]).await.trim(), "", "nothing of the trial stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_probe_reports_the_version_eviction_policy_and_clock_of_redis() {
    let server = server().await;
    let report = run_probe(&server.url()).await.unwrap();
    assert!(report.version.is_some_and(|version| version.starts_with(|first: char| first.is_ascii_digit())));
    assert_eq!(report.eviction.as_deref(), Some("noeviction"));
    assert!(report.clock > ManualClock::default().now().minus(Duration::from_secs(365 * 24 * 3600)));
    server.pause().await.unwrap();
    let options = Options::new(Endpoint::parse(&server.url()).unwrap(), "test:{probe}".to_owned());
    let slow = probe(&options, &ManualClock::default(), Duration::from_millis(300)).await;
    assert!(matches!(slow, Err(ClientError::Timeout(_))), "{slow:?}");
    server.unpause().await.unwrap();
}
