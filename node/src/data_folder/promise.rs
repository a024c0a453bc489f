//! A node without a cluster promises, only once, which founder it waits for, so that no second founder can
//! count on it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::files::{read_json, write_json};
use crate::error::CodedError;

pub(super) const FILE: &str = "promise.json";

/// The promise as stored.
#[derive(Debug, Serialize, Deserialize)]
struct Promise {
    /// `host:port` of the founder.
    founder: String,
}

/// The promise of the node that owns this folder.
#[derive(Clone, Debug)]
pub struct PromiseStore {
    folder: PathBuf,
    /// Held while a promise is given: two founders may ask at once.
    lock: Arc<Mutex<()>>,
}

impl PromiseStore {
    pub(super) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), lock: Arc::default() }
    }

    /// Durably promises to wait for this founder. Returns `false` if another founder already has the promise.
    /// Blocks.
    ///
    /// # Errors
    /// The disk fails.
    pub fn promise(&self, founder: &str) -> Result<bool, CodedError> {
        let _giving = self.lock.lock();
        if let Some(Promise { founder: promised }) = read_json(&self.folder.join(FILE))? {
            return Ok(promised == founder);
        }
        write_json(&self.folder, FILE, &Promise { founder: founder.to_owned() })?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_is_given_once() {
        let folder = tempfile::tempdir().unwrap();
        let promises = PromiseStore::new(folder.path());
        assert!(promises.promise("a:1").unwrap());
        assert!(!promises.promise("b:1").unwrap());
        assert!(PromiseStore::new(folder.path()).promise("a:1").unwrap(), "the founder may ask again");
    }

    #[test]
    fn of_two_founders_that_ask_at_once_one_gets_the_promise() {
        for _ in 0..10 {
            let folder = tempfile::tempdir().unwrap();
            let promises = &PromiseStore::new(folder.path());
            let given = std::thread::scope(|scope| {
                let asked =
                    ["a:1", "b:1"].map(|founder| scope.spawn(move || promises.promise(founder).unwrap()));
                asked.map(|asked| asked.join().unwrap())
            });
            assert_ne!(given[0], given[1]);
        }
    }
}
