//! Clients that send one request after another (closed loop), or at a fixed rate.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use message_hub_client::source;

use super::Error;
use super::histogram::{Latencies, Quantiles};

/// How one client sends a request.
pub trait LoadClient {
    /// Sends one request. `Ok` holds the number of units of work done, `Err` the reason why there were none.
    fn send(&mut self) -> impl Future<Output = Result<u64, String>>;
}

/// How to generate load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How long, without the warm-up.
    pub duration: Duration,
    /// Requests a second, all clients together; as fast as answers come if `None`.
    pub rate: Option<f64>,
}

/// The result of a load.
#[derive(Clone, Debug, Default)]
pub struct LoadResult {
    /// Answers with 2xx.
    pub responses: u64,
    /// Units of work in them.
    pub units: u64,
    /// Other answers and failures, by reason.
    pub failures: BTreeMap<String, u64>,
    /// From the request (or from when it was due, if the client was late) to its answer.
    pub latency: Quantiles,
    /// How long the load lasted.
    pub elapsed: Duration,
}

/// What all clients share.
struct SharedLoad {
    next: u64,
    latencies: Latencies,
    outcome: LoadResult,
}

impl SharedLoad {
    fn record(&mut self, result: Result<u64, String>, took: Duration) {
        match result {
            Ok(units) => {
                self.outcome.responses += 1;
                self.outcome.units += units;
                self.latencies.record(took);
            }
            Err(reason) => *self.outcome.failures.entry(reason).or_default() += 1,
        }
    }
}

impl Load {
    /// Runs all clients concurrently for `duration`, then waits for the last answers.
    ///
    /// # Errors
    /// When latencies cannot be counted.
    pub async fn run<S: LoadClient>(&self, requests: &mut [S]) -> Result<LoadResult, Error> {
        let start = source::instant();
        let end = start + self.duration;
        let state = SharedLoad { next: 0, latencies: Latencies::new()?, outcome: LoadResult::default() };
        let state = std::cell::RefCell::new(state);
        let clients: FuturesUnordered<_> =
            requests.iter_mut().map(|request| self.run_client(request, &state, start, end)).collect();
        clients.collect::<()>().await;
        let SharedLoad { latencies, mut outcome, .. } = state.into_inner();
        outcome.latency = latencies.quantiles();
        outcome.elapsed = start.elapsed();
        Ok(outcome)
    }

    async fn run_client<S: LoadClient>(
        &self,
        request: &mut S,
        state: &std::cell::RefCell<SharedLoad>,
        start: Instant,
        end: Instant,
    ) {
        loop {
            let slot = {
                let mut state = state.borrow_mut();
                state.next += 1;
                state.next - 1
            };
            let Some(began) = self.wait_for_slot(slot, start, end).await else { return };
            let result = request.send().await;
            let took = source::instant().saturating_duration_since(began);
            let failed = result.is_err();
            state.borrow_mut().record(result, took);
            if failed {
                // Do not flood a node that refuses everything.
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// Waits for a turn. Returns the time from which its latency counts, or `None` after `end`.
    async fn wait_for_slot(&self, slot: u64, start: Instant, end: Instant) -> Option<Instant> {
        let now = source::instant();
        let Some(rate) = self.rate else { return (now < end).then_some(now) };
        let due = start + Duration::from_secs_f64(slot as f64 / rate);
        if due >= end {
            return None;
        }
        if due <= now {
            // Late: the time spent waiting in the client is part of the latency.
            return Some(due);
        }
        tokio::time::sleep_until(due.into()).await;
        Some(source::instant())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FakeRequest(Result<u64, String>);

    impl LoadClient for FakeRequest {
        async fn send(&mut self) -> Result<u64, String> {
            tokio::task::yield_now().await;
            self.0.clone()
        }
    }

    #[tokio::test]
    async fn a_fixed_rate_is_kept() {
        let load = Load { duration: Duration::from_millis(500), rate: Some(100.0) };
        let mut requests = [FakeRequest(Ok(2)), FakeRequest(Ok(2))];
        let outcome = load.run(&mut requests).await.unwrap();
        assert_eq!((outcome.responses, outcome.units), (50, 100));
        assert_eq!(outcome.latency.count, 50);
    }

    #[tokio::test]
    async fn failures_are_counted_by_reason() {
        let load = Load { duration: Duration::from_millis(50), rate: None };
        let mut requests = [FakeRequest(Ok(1)), FakeRequest(Err("503".to_owned()))];
        let outcome = load.run(&mut requests).await.unwrap();
        assert!(outcome.responses > 0 && outcome.failures["503"] > 0);
        assert_eq!(outcome.latency.count, outcome.responses);
    }
}
