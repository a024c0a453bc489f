//! Points at which a test can kill this process, as if its machine had lost power. They exist in debug builds only: a release
//! has neither the points nor the variable.

/// The variable that names the point, and the visit at which to die: `decided=20`.
#[cfg(debug_assertions)]
const ENV_VAR: &str = "HUB_DIE_AT";

/// Marks a point where a test can kill the process.
#[cfg(debug_assertions)]
pub(crate) fn hit(point: &str) {
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    static PLAN: OnceLock<Option<(String, u64)>> = OnceLock::new();
    static VISITS: AtomicU64 = AtomicU64::new(0);
    let plan = PLAN.get_or_init(|| {
        let value = std::env::var(ENV_VAR).ok()?;
        let (point, visits) = value.split_once('=')?;
        Some((point.to_owned(), visits.parse().ok()?))
    });
    let Some((planned, visits)) = plan else { return };
    if planned == point && VISITS.fetch_add(1, Ordering::SeqCst) + 1 == *visits {
        let me = rustix::process::getpid();
        if rustix::process::kill_process(me, rustix::process::Signal::KILL).is_err() {
            std::process::abort();
        }
    }
}

/// Marks a point where a test can kill the process.
#[cfg(not(debug_assertions))]
pub(crate) const fn hit(_point: &str) {}
