//! Prints a list again whenever it changes. Uses long polls where the hub supports them, and otherwise reads
//! the list every second.

use std::time::Duration;

use bytes::Bytes;
use message_hub_client::{Answer, Call, Client, Error, Problem, push_query};

use super::Failure;
use super::output::{self, Output};

/// How long one call waits for a change.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait after a failed call, and between two reads of a list without long polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A list to watch.
pub(super) struct ListWatch {
    /// The call, with its filters.
    pub(super) path: String,
    /// Prints the body of a response.
    pub(super) show: fn(Output, &Bytes) -> Result<(), Failure>,
}

impl ListWatch {
    /// The path of a call that is answered once something has changed since `index`; without an `index`, at
    /// once.
    fn path_since(&self, index: Option<u64>) -> String {
        let mut path = self.path.clone();
        let Some(index) = index else { return path };
        push_query(&mut path, "index", &index.to_string());
        push_query(&mut path, "wait", &LONG_POLL_TIMEOUT.as_secs().to_string());
        path
    }

    /// Shows changes until it is interrupted, nobody reads the output any more, or a node refuses for good.
    /// If the cluster does not answer, it keeps trying.
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        let long_poll = client.waiting(LONG_POLL_TIMEOUT);
        let mut response = client.send(Call::get(self.path.clone())).await?;
        loop {
            (self.show)(output, &response.body)?;
            if output::is_stdout_closed() {
                return Ok(());
            }
            response = self.next_change(&long_poll, response).await?;
        }
    }

    /// The next answer that differs from what was shown.
    async fn next_change(&self, client: &Client, shown: Answer) -> Result<Answer, Failure> {
        let List { mut index, items: seen } = shown.json()?;
        let mut outage = Outage::default();
        loop {
            if index.is_none() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            match client.send(Call::get(self.path_since(index))).await {
                Ok(response) => {
                    outage.on_success();
                    let list: List = response.json()?;
                    if list.items.get() != seen.get() {
                        return Ok(response);
                    }
                    index = list.index;
                }
                Err(error) if is_transient(&error) => {
                    if let Some(notice) = outage.on_failure(&error) {
                        output::note(&notice);
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Whether the hub has stopped answering. The next try comes soon, so only the first failure is shown.
#[derive(Default)]
pub(super) struct Outage {
    is_reported: bool,
}

impl Outage {
    /// What to print after a failed try, if anything.
    pub(super) fn on_failure(&mut self, error: &Error) -> Option<String> {
        let is_new = !std::mem::replace(&mut self.is_reported, true);
        is_new.then(|| format!("{error}\ntrying again until the hub answers"))
    }

    /// A try has succeeded.
    pub(super) fn on_success(&mut self) {
        self.is_reported = false;
    }
}

/// A retry may succeed.
pub(super) fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Unreachable { .. }) || error.problem().is_some_and(Problem::is_passing)
}

#[derive(serde::Deserialize)]
struct List {
    #[serde(default)]
    index: Option<u64>,
    items: Box<serde_json::value::RawValue>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_told_once() {
        let mut outage = Outage::default();
        let error = Error::Unreachable { last: "gone".to_owned(), tried: 1 };
        assert!(outage.on_failure(&error).is_some_and(|notice| notice.contains("gone")));
        assert_eq!(outage.on_failure(&error), None);
        outage.on_success();
        assert!(outage.on_failure(&error).is_some());
    }

    #[test]
    fn later_calls_wait_for_what_is_new() {
        let watching = ListWatch { path: "/api/v1/services/watch?tag=a".to_owned(), show: |_, _| Ok(()) };
        assert_eq!(watching.path_since(Some(7)), "/api/v1/services/watch?tag=a&index=7&wait=30");
        assert_eq!(watching.path_since(None), "/api/v1/services/watch?tag=a");
    }
}
