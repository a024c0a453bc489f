//! Points at which a test can kill this process, as if its machine had lost power, or freeze it. They exist
//! in debug builds only: a release has neither the points nor the variables.
//!
//! `HUB_DIE_AT=decided=20` kills the process at its twentieth visit of the point `decided`.
//! `HUB_FREEZE_AT=decided` stops it at every visit, until it gets `SIGCONT`.

/// Marks a point where a test can kill or freeze the process.
#[cfg(debug_assertions)]
pub fn hit(point: &str) {
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    use rustix::process::{Signal, getpid, kill_process};

    static DIE_AT: LazyLock<Option<(String, u64)>> = LazyLock::new(|| {
        let value = std::env::var("HUB_DIE_AT").ok()?;
        let (point, visits) = value.split_once('=')?;
        Some((point.to_owned(), visits.parse().ok()?))
    });
    static FREEZE_AT: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("HUB_FREEZE_AT").ok());
    static VISITS: AtomicU64 = AtomicU64::new(0);

    let signal = match &*DIE_AT {
        Some((planned, visits))
            if planned == point && VISITS.fetch_add(1, Ordering::SeqCst) + 1 == *visits =>
        {
            Signal::KILL
        }
        _ if FREEZE_AT.as_deref() == Some(point) => Signal::STOP,
        _ => return,
    };
    if kill_process(getpid(), signal).is_err() {
        std::process::abort();
    }
}

/// Marks a point where a test can kill or freeze the process.
#[cfg(not(debug_assertions))]
pub const fn hit(_point: &str) {}
