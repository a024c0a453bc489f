//! A node whose wall clock is wrong, and that reached no other node when it started.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hub_core::port::{Clock, Replicator};
use hub_core::time::{ClockSample, Timestamp};

use crate::clock::SystemClock;
use crate::support::{
    Node, NodeConfig, TEST_TIMEOUT, admit, deadline_in, stop_all, wait_for_voters, wait_until,
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A day ahead, until it is compared with another clock.
#[derive(Default)]
struct FastClock {
    compared: AtomicUsize,
}

impl Clock for FastClock {
    fn now(&self) -> Timestamp {
        if self.compared.load(Ordering::SeqCst) > 1 { SystemClock.now() } else { self.wall() }
    }

    fn wall(&self) -> Timestamp {
        SystemClock.wall().plus(DAY)
    }

    fn instant(&self) -> Instant {
        SystemClock.instant()
    }

    fn since_boot(&self) -> Duration {
        SystemClock.since_boot()
    }

    fn is_settled(&self) -> bool {
        self.compared.load(Ordering::SeqCst) > 0
    }

    fn settle(&self, samples: &[ClockSample]) {
        self.compared.store(samples.len(), Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_compares_its_clock_before_it_stamps_its_first_entry() {
    let dir = tempfile::tempdir().unwrap();
    let plan = |name: &str| NodeConfig::new(dir.path().join(name));
    let first = Node::bootstrap(plan("a")).await;
    let second = Node::join(plan("b"), &[first.address()]).await;
    let clock = Arc::new(FastClock::default());
    let fast = Node::join(NodeConfig { clock, ..plan("c") }, &[first.address()]).await;
    wait_for_voters(&fast, 3).await;

    wait_until("the fast node leading", || async {
        // The node may learn of its election after the transfer has returned, and a transfer to the leader
        // itself is refused.
        if fast.control.leadership().leader == Some(fast.id()) {
            return Some(());
        }
        first.control.transfer(Some(fast.id()), deadline_in(TEST_TIMEOUT)).await.ok()?;
        None
    })
    .await;
    let before = SystemClock.now();
    fast.control.propose(admit(&fast.plan.card), deadline_in(TEST_TIMEOUT)).await.unwrap();

    assert!((before..=SystemClock.now()).contains(&fast.view.view().clock));
    stop_all(vec![first, second, fast]).await;
}
