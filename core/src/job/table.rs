//! All jobs: those that run, and the last ones that ended.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Action, Job, JobProgress, JobSpec};
use crate::id::ServiceName;
use crate::time::Timestamp;

/// Most jobs that run at a time.
pub const MAX_RUNNING: usize = 20;
/// Most jobs that are kept, including those that run.
pub const MAX_RETAINED: usize = 100;
/// How long a job has to cancel a message after a failed attempt.
const CANCEL_WINDOW: Duration = Duration::from_secs(3);

/// The number of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub u64);

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for JobId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// The jobs by number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jobs(OrdMap<JobId, Arc<Job>>);

impl Jobs {
    #[must_use]
    pub const fn all(&self) -> &OrdMap<JobId, Arc<Job>> {
        &self.0
    }

    #[must_use]
    pub fn get(&self, id: JobId) -> Option<&Arc<Job>> {
        self.0.get(&id)
    }

    /// Those that have not ended.
    pub fn running(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.0.values().filter(|job| job.ended_at.is_none())
    }

    /// Whether this job has not ended.
    #[must_use]
    pub fn is_running(&self, id: JobId) -> bool {
        self.get(id).is_some_and(|job| job.ended_at.is_none())
    }

    /// The shortest backoff of a message. A running attempt cannot be cancelled, so the retry must wait for a
    /// job that may want to.
    #[must_use]
    pub fn min_backoff(&self, target: &ServiceName, created_at: Timestamp) -> Duration {
        let may_cancel = |spec: &JobSpec| {
            spec.action == Action::Cancel
                && created_at <= spec.started_at
                && spec.selector.target.as_ref().is_none_or(|own| own == target)
        };
        if self.running().any(|job| may_cancel(&job.spec)) { CANCEL_WINDOW } else { Duration::ZERO }
    }

    /// Puts a job in its place.
    pub(crate) fn put(&mut self, job: Job) {
        self.0.insert(job.id, Arc::new(job));
    }

    /// Begins a job, and forgets the oldest that ended if there are too many; `None` if too many run.
    pub(crate) fn begin(&mut self, spec: JobSpec) -> Option<JobId> {
        if self.running().count() >= MAX_RUNNING {
            return None;
        }
        // The newest job is never forgotten, so no number is given twice.
        let id = JobId(self.0.get_max().map_or(0, |(last, _)| last.0).saturating_add(1));
        self.put(Job::new(id, spec));
        while self.0.len() > MAX_RETAINED {
            let oldest = self.0.values().find(|job| job.ended_at.is_some()).map(|job| job.id)?;
            self.0.remove(&oldest);
        }
        Some(id)
    }

    /// Takes a leader's report. Returns whether it had an effect.
    pub(crate) fn apply_progress(&mut self, progress: &JobProgress) -> bool {
        self.update(progress.job, |job| job.apply_progress(progress)).unwrap_or(false)
    }

    /// Stops a job; `None` if there is none of this number.
    pub(crate) fn stop(&mut self, id: JobId, by: &Arc<str>, at: Timestamp) -> Option<()> {
        self.update(id, |job| job.stop(by, at))
    }

    fn update<T>(&mut self, id: JobId, change: impl FnOnce(&mut Job) -> T) -> Option<T> {
        let mut job = (**self.0.get(&id)?).clone();
        let result = change(&mut job);
        self.put(job);
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Action;
    use super::super::record::tests::order;
    use super::*;

    #[test]
    fn old_jobs_are_forgotten_and_numbers_are_not_reused() {
        let mut jobs = Jobs::default();
        let by = Arc::from("ops");
        let at = Timestamp::EPOCH;
        let first = jobs.begin(order(Action::Replay)).unwrap();
        for number in 2..=250 {
            let id = jobs.begin(order(Action::Replay)).unwrap();
            assert_eq!(id, JobId(number));
            jobs.stop(id, &by, at).unwrap();
        }
        assert_eq!(jobs.all().len(), MAX_RETAINED);
        assert!(jobs.get(first).is_some(), "it runs");
        for _ in 1..MAX_RUNNING {
            jobs.begin(order(Action::Replay)).unwrap();
        }
        assert_eq!(jobs.begin(order(Action::Replay)), None);
        jobs.stop(first, &by, at).unwrap();
        assert!(jobs.begin(order(Action::Replay)).is_some());
    }
}
