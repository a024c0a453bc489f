//! Which database holds this node's messages: another one, or an emptied one, is noticed when the node
//! starts.

use std::path::{Path, PathBuf};

use hub_core::error::code;
use hub_storage::copy::Origin;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::files::{read_json, write_json};
use crate::error::CodedError;

pub(super) const FILE: &str = "database.json";

/// The database as stored.
#[derive(Debug, Serialize, Deserialize)]
struct DatabaseRecord {
    /// Made with the tables of the database. A restored copy has the same id.
    id: Uuid,
    /// An operator accepted it, although it lacks the messages that `store copy` moved out of the folder.
    #[serde(default)]
    without_copy: bool,
}

/// The database of the node that owns this folder.
#[derive(Clone, Debug)]
pub struct DatabasePin {
    folder: PathBuf,
    /// The messages that `store copy` moved out of the folder: the database has to hold them.
    moved: Option<Origin>,
}

impl DatabasePin {
    pub(super) fn new(folder: &Path, moved: Option<Origin>) -> Self {
        Self { folder: folder.to_owned(), moved }
    }

    /// Compares a database, and the copy in it, with the one that held the messages so far. The first one is
    /// remembered, and so is another one that the operator `accepted`. Blocks.
    ///
    /// # Errors
    /// It is another database (`HUB-2036`), or lacks the messages that were copied (`HUB-2022`), or the disk
    /// fails.
    pub fn check(&self, found: Uuid, copy: Option<Origin>, accepted: Option<Uuid>) -> Result<(), CodedError> {
        let record = read_json::<DatabaseRecord>(&self.folder.join(FILE))?;
        let without_copy = self.moved.is_some() && copy != self.moved;
        let problem = match &record {
            Some(DatabaseRecord { id, .. }) if *id != found => {
                format!("the messages of this node are in the database {id}, and DATABASE_URL leads to another one")
            }
            Some(DatabaseRecord { without_copy: false, .. }) | None if without_copy => {
                "the messages of this node were copied into a database, and the one in DATABASE_URL lacks them".to_owned()
            }
            Some(_) => return Ok(()),
            None => return self.remember(found),
        };
        if accepted == Some(found) {
            return self.write(&DatabaseRecord { id: found, without_copy });
        }
        let accept = format!("to use it anyway, set MESSAGE_HUB_POSTGRES__ACCEPT_DATABASE={found}");
        let code = if without_copy { code::OTHER_STORE } else { code::DATABASE_REPLACED };
        Err(CodedError::new(code, format!("{problem}; {accept}")))
    }

    /// Stores durably which database holds the messages. Blocks.
    ///
    /// # Errors
    /// The disk fails.
    pub fn remember(&self, id: Uuid) -> Result<(), CodedError> {
        self.write(&DatabaseRecord { id, without_copy: false })
    }

    fn write(&self, record: &DatabaseRecord) -> Result<(), CodedError> {
        write_json(&self.folder, FILE, record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVED: Option<Origin> = Some(Origin { cluster: 7, node: 1, entry: 40 });

    #[test]
    fn another_database_is_refused_until_it_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let record = DatabasePin::new(folder.path(), None);
        let [first, other, third] = [1, 2, 3].map(Uuid::from_u128);
        record.check(first, None, None).unwrap();
        record.check(first, None, None).unwrap();
        let refused = record.check(other, None, None).unwrap_err();
        assert_eq!(refused.code, code::DATABASE_REPLACED);
        assert!(refused.render().contains(&other.to_string()), "{}", refused.render());
        assert!(record.check(other, None, Some(third)).is_err(), "another one was accepted");
        record.check(other, None, Some(other)).unwrap();
        record.check(other, None, None).unwrap();
        assert!(
            record.check(first, None, Some(other)).is_err(),
            "the acceptance holds for one database only"
        );
    }

    #[test]
    fn messages_that_were_copied_are_missed_until_another_database_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let record = DatabasePin::new(folder.path(), MOVED);
        let [first, other] = [1, 2].map(Uuid::from_u128);
        let refused = record.check(other, None, None).unwrap_err();
        assert!(refused.code == code::OTHER_STORE && refused.detail.ends_with(&other.to_string()));
        record.check(first, MOVED, None).unwrap();
        assert!(record.check(first, None, None).is_err(), "restored to a time before the copy");
        record.check(other, None, Some(other)).unwrap();
        record.check(other, None, None).unwrap();
        assert!(record.check(first, MOVED, None).is_err(), "the node has gone on elsewhere");
        record.check(first, MOVED, Some(first)).unwrap();
        assert!(record.check(first, None, None).is_err(), "now it has to hold them again");
    }
}
