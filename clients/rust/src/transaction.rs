//! A transaction to begin, in the words of the REST interface.

use hub_types::id::{BranchId, ServiceName};
use serde::Serialize;
use serde_json::value::RawValue;

use super::{Call, push_query};

/// The path of all transactions.
pub const TRANSACTIONS: &str = "/api/v1/transactions";

/// A participant of a new transaction.
#[derive(Clone, Debug, Serialize)]
pub struct NewParticipant {
    /// Names its branch; the service's name if `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<BranchId>,
    /// A registered service.
    pub service: ServiceName,
    /// A JSON object of at most 16 KiB that only this participant gets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<RawValue>>,
}

impl NewParticipant {
    /// Its branch.
    #[must_use]
    pub fn branch(&self) -> BranchId {
        self.id.clone().unwrap_or_else(|| BranchId::from(&self.service))
    }
}

/// A transaction to begin.
#[derive(Clone, Debug, Default, Serialize)]
pub struct NewTransaction {
    /// Who takes part from the start.
    pub participants: Vec<NewParticipant>,
    /// Messages that are sent only if it commits, in the form that `POST /messages` takes.
    pub messages: Vec<Box<RawValue>>,
    /// A JSON object of at most 4 KiB that all participants get.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<RawValue>>,
    /// How long it may stay active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u64>,
    /// Whether it commits in the same call, if all participants can. Nobody else can join then.
    #[serde(skip)]
    pub one_shot: bool,
}

impl NewTransaction {
    /// The call that begins it. Give it a [key](Call::key) to repeat it safely after your process has died.
    ///
    /// # Errors
    /// Never in practice: all of it is JSON already.
    pub fn call(&self) -> Result<Call, serde_json::Error> {
        let mut path = TRANSACTIONS.to_owned();
        if self.one_shot {
            push_query(&mut path, "mode", "one_shot");
        }
        let call = Call::post(path).json(serde_json::to_string(self)?);
        // The answer comes once the outcome is known.
        Ok(if self.one_shot { call.long() } else { call })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_participant_is_told_its_own() {
        let participant = |service: &str, metadata: Option<&str>| NewParticipant {
            id: None,
            service: service.parse().unwrap(),
            metadata: metadata.map(|text| RawValue::from_string(text.to_owned()).unwrap()),
        };
        let participants = vec![participant("stock", Some(r#"{"n":1.0}"#)), participant("pay", None)];
        assert_eq!(participants[0].branch().as_str(), "stock");
        let call =
            NewTransaction { participants, one_shot: true, ..NewTransaction::default() }.call().unwrap();
        assert_eq!((call.path.as_str(), call.is_long), ("/api/v1/transactions?mode=one_shot", true));
        let body =
            r#"{"participants":[{"service":"stock","metadata":{"n":1.0}},{"service":"pay"}],"messages":[]}"#;
        assert_eq!(call.body.unwrap(), body);
    }
}
