//! A node without a cluster promises, only once, which founder it waits for, so that no second founder can count on it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{read_json, write};
use crate::coded::CodedError;

pub(super) const FILE: &str = "promise.json";

/// The promise as stored.
#[derive(Debug, Serialize, Deserialize)]
struct Promise {
    /// `host:port` of the founder.
    founder: String,
}

/// The promise of the node that owns this folder.
#[derive(Clone, Debug)]
pub struct Promises {
    folder: PathBuf,
    /// Held while a promise is given: two founders may ask at once.
    giving: Arc<Mutex<()>>,
}

impl Promises {
    pub(super) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), giving: Arc::default() }
    }

    /// Durably promises to wait for this founder. Returns `false` if another founder already has the promise. Blocks.
    ///
    /// # Errors
    /// The disk fails.
    pub fn give(&self, founder: &str) -> Result<bool, CodedError> {
        let _giving = self.giving.lock();
        if let Some(Promise { founder: known }) = read_json(&self.folder.join(FILE))? {
            return Ok(known == founder);
        }
        write(&self.folder, FILE, &Promise { founder: founder.to_owned() })?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_is_given_once() {
        let folder = tempfile::tempdir().unwrap();
        let promises = Promises::new(folder.path());
        assert!(promises.give("a:1").unwrap());
        assert!(!promises.give("b:1").unwrap());
        assert!(Promises::new(folder.path()).give("a:1").unwrap(), "the founder may ask again");
    }

    #[test]
    fn of_two_founders_that_ask_at_once_one_gets_the_promise() {
        for _ in 0..10 {
            let folder = tempfile::tempdir().unwrap();
            let promises = &Promises::new(folder.path());
            let given = std::thread::scope(|scope| {
                let asked =
                    ["a:1", "b:1"].map(|founder| scope.spawn(move || promises.give(founder).unwrap()));
                asked.map(|asked| asked.join().unwrap())
            });
            assert_ne!(given[0], given[1]);
        }
    }
}
