//! Frozen shapes of access rules and revocations, and of the commands about them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frozen::{List, Optional, frozen, frozen_arc};
use super::{KIND_SNAPSHOT_ACCESS_RULE, KIND_SNAPSHOT_REVOCATION};
use crate::access::{AccessMode, AccessRule, AllowedSender, Revocation, RevocationKey};
use crate::codec::Envelope;
use crate::control::{AccessCommand, State};
use crate::id::ServiceName;
use crate::time::Timestamp;

frozen!(enum AccessModeV1 of AccessMode { Enforce {}, Report {} });
frozen!(struct AllowedSenderV1 of AllowedSender { service: String, message_types: Option<Vec<String>> });

frozen!(struct AccessRuleV1 of AccessRule {
    senders: Optional<List<AllowedSenderV1>>,
    subscribers: Option<Vec<String>>,
    mode: AccessModeV1,
    label: Option<String>,
});
frozen_arc!(AccessRuleV1 of AccessRule);

frozen!(enum RevocationKeyV1 of RevocationKey { Subject { name: Arc<str> }, Token { id: Arc<str> } });

frozen!(struct RevocationV1 of Revocation {
    key: RevocationKeyV1,
    issued_until: i64,
    at: Timestamp,
    by: Arc<str>,
    reason: Option<Arc<str>>,
});

frozen!(enum AccessCommandV1 of AccessCommand {
    PutRule { name: ServiceName, rule: AccessRuleV1 },
    DeleteRule { name: ServiceName },
    Revoke { revocation: RevocationV1 },
    Lift { key: RevocationKeyV1 },
});

/// One part for each rule, and one for each revocation.
pub(super) fn snapshot_parts(state: &State) -> impl Iterator<Item = Envelope> {
    let rules = state.access.0.iter().map(|(name, rule)| {
        Envelope::required(KIND_SNAPSHOT_ACCESS_RULE, 1, &(name, AccessRuleV1::from(Arc::clone(rule))))
    });
    let revocations = state.revocations.0.values().map(|revocation| {
        Envelope::required(KIND_SNAPSHOT_REVOCATION, 1, &RevocationV1::from(Revocation::clone(revocation)))
    });
    rules.chain(revocations)
}
