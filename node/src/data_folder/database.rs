//! Which database holds this node's messages: another one, or an emptied one, is noticed when the node
//! starts.

use std::path::{Path, PathBuf};

use hub_core::error::code;
use hub_storage::copy::Origin;
use hub_storage::postgres::DatabaseIdentity;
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

    /// Refuses a database that lacks the messages so far, unless the operator has `accepted` it. Changes
    /// nothing. Blocks.
    ///
    /// # Errors
    /// It is another database (`HUB-2036`), or lacks the messages that were copied (`HUB-2022`), or the disk
    /// fails.
    pub fn check(&self, found: &DatabaseIdentity, accepted: Option<Uuid>) -> Result<(), CodedError> {
        self.next_record(found, accepted).map(drop)
    }

    /// Like [`check`](Self::check), and remembers the database if it is the first one or an accepted one.
    ///
    /// # Errors
    /// Those of `check`.
    pub fn bind(&self, found: &DatabaseIdentity, accepted: Option<Uuid>) -> Result<(), CodedError> {
        self.next_record(found, accepted)?.map_or(Ok(()), |record| self.write(&record))
    }

    /// Returns the record to store; `None` if the stored one stays, or the database has no id yet.
    fn next_record(
        &self,
        found: &DatabaseIdentity,
        accepted: Option<Uuid>,
    ) -> Result<Option<DatabaseRecord>, CodedError> {
        let record = read_json::<DatabaseRecord>(&self.folder.join(FILE))?;
        let without_copy = self.moved.is_some() && found.copy != self.moved;
        let next = found.id.map(|id| DatabaseRecord { id, without_copy });

        let problem = match &record {
            Some(DatabaseRecord { id, .. }) if found.id != Some(*id) => {
                let other = if found.id.is_some() { "another one" } else { "an empty one" };
                format!("the messages of this node are in the database {id}, and DATABASE_URL leads to {other}")
            }
            Some(DatabaseRecord { without_copy: false, .. }) | None if without_copy => {
                "the messages of this node were copied into a database, and the one in DATABASE_URL lacks them".to_owned()
            }
            Some(_) => return Ok(None),
            None => return Ok(next),
        };

        // An empty database has no id for the operator to name. This one is the same for all nodes, also
        // after the first has created the tables. It depends on the lost database, so a setting that is left
        // over accepts no second loss.
        let lost = record.map_or(0, |record| record.id.as_u128());
        let provisional_id = Uuid::from_u128(found.location.as_u128() ^ lost);
        if accepted.is_some_and(|accepted| accepted == provisional_id || Some(accepted) == found.id) {
            return Ok(next);
        }

        let id = found.id.unwrap_or(provisional_id);
        let accept = format!("to use it anyway, set MESSAGE_HUB_POSTGRES__ACCEPT_DATABASE={id}");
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

    fn database(id: Uuid, copy: Option<Origin>) -> DatabaseIdentity {
        DatabaseIdentity { id: Some(id), location: Uuid::max(), copy }
    }

    #[test]
    fn the_id_that_accepts_an_empty_database_holds_for_all_nodes_and_for_one_loss() {
        let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let nodes = folders.each_ref().map(|folder| DatabasePin::new(folder.path(), None));
        let [lost, created] = [1, 2].map(|id| database(Uuid::from_u128(id), None));
        let empty = DatabaseIdentity { id: None, ..created };
        nodes.iter().for_each(|node| node.bind(&lost, None).unwrap());

        let refused = nodes[0].check(&empty, None).unwrap_err();
        let accepted = Some(refused.detail.rsplit_once('=').unwrap().1.parse().unwrap());

        assert!(nodes[0].check(&DatabaseIdentity { location: Uuid::nil(), ..empty }, accepted).is_err());
        nodes[0].check(&empty, accepted).unwrap();
        for node in &nodes {
            node.bind(&created, accepted).unwrap();
            node.check(&created, None).unwrap();
            assert!(node.check(&empty, accepted).is_err(), "it was emptied again");
        }
    }

    #[test]
    fn another_database_is_refused_until_it_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let record = DatabasePin::new(folder.path(), None);
        let [first, other, third] = [1, 2, 3].map(Uuid::from_u128);
        record.bind(&database(first, None), None).unwrap();
        record.bind(&database(first, None), None).unwrap();
        let refused = record.bind(&database(other, None), None).unwrap_err();
        assert_eq!(refused.code, code::DATABASE_REPLACED);
        assert!(refused.render().contains(&other.to_string()), "{}", refused.render());
        assert!(record.bind(&database(other, None), Some(third)).is_err(), "another one was accepted");
        record.bind(&database(other, None), Some(other)).unwrap();
        record.bind(&database(other, None), None).unwrap();
        assert!(
            record.bind(&database(first, None), Some(other)).is_err(),
            "the acceptance holds for one database only"
        );
    }

    #[test]
    fn messages_that_were_copied_are_missed_until_another_database_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let record = DatabasePin::new(folder.path(), MOVED);
        let [first, other] = [1, 2].map(Uuid::from_u128);
        let refused = record.bind(&database(other, None), None).unwrap_err();
        assert!(refused.code == code::OTHER_STORE && refused.detail.ends_with(&other.to_string()));
        record.bind(&database(first, MOVED), None).unwrap();
        assert!(record.bind(&database(first, None), None).is_err(), "restored to a time before the copy");
        record.bind(&database(other, None), Some(other)).unwrap();
        record.bind(&database(other, None), None).unwrap();
        assert!(record.bind(&database(first, MOVED), None).is_err(), "the node has gone on elsewhere");
        record.bind(&database(first, MOVED), Some(first)).unwrap();
        assert!(record.bind(&database(first, None), None).is_err(), "now it has to hold them again");
    }
}
