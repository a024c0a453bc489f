//! What a process uses, and its limits and signals.

use std::io;

use prometheus::core::Collector;
use prometheus::process_collector::ProcessCollector;
use rustix::process::{Resource, Signal, getrlimit, set_parent_process_death_signal};

use crate::ProcessUsage;

/// Whether [`process_usage`] has figures on this system.
pub const HAS_PROCESS_USAGE: bool = true;

/// The unit in which the kernel reports processor time, on every architecture that this program supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// The usage of a process so far; `None` if it has ended, or the system does not say.
#[must_use]
pub fn process_usage(pid: u32) -> Option<ProcessUsage> {
    let read = |name: &str| std::fs::read_to_string(format!("/proc/{pid}/{name}")).ok();
    Some(ProcessUsage {
        cpu_s: cpu_seconds(&read("stat")?)?,
        rss_bytes: field(&read("status")?, "VmRSS:")?.saturating_mul(1024),
        written_bytes: field(&read("io")?, "write_bytes:")?,
    })
}

/// User and system time; the name in parentheses may contain anything.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut fields = rest.split(' ').skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((user + system) as f64 / TICKS_PER_SECOND)
}

fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// The collector of the `process_*` metrics; `None` if the system has none.
#[must_use]
pub fn process_collector() -> Option<Box<dyn Collector>> {
    Some(Box::new(ProcessCollector::for_self()))
}

/// How far this process can raise its limit of open files; `None` if there is no bound.
#[must_use]
pub fn max_open_files() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}

/// Has this process killed when its present parent ends.
///
/// # Errors
/// The system refuses.
pub fn kill_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Whether this process ignores SIGHUP, as after `nohup`. A handler changes that, so ask before you install
/// one.
#[must_use]
pub fn ignores_hangup() -> bool {
    status_ignores_hangup(&std::fs::read_to_string("/proc/self/status").unwrap_or_default())
}

fn status_ignores_hangup(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_kernel_s_lines() {
        let stat = "42 (a) b) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 1 0 100 0 0";
        assert_eq!(cpu_seconds(stat), Some(3.0));
        assert_eq!(field("VmPeak:\t  9 kB\nVmRSS:\t    1234 kB\n", "VmRSS:"), Some(1234));
        assert_eq!(
            field("rchar: 1\nwrite_bytes: 4096\ncancelled_write_bytes: 5\n", "write_bytes:"),
            Some(4096)
        );
    }

    #[test]
    fn an_ended_process_has_no_usage() {
        assert_eq!(process_usage(u32::MAX), None);
    }

    #[test]
    fn reads_the_mask_of_ignored_signals() {
        assert!(status_ignores_hangup("SigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n"));
        assert!(!status_ignores_hangup("SigIgn:\t0000000000001000\n") && !status_ignores_hangup(""));
    }
}
