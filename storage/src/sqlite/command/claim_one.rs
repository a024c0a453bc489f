//! The frozen format of a claim on one message. Never change it: add a version.

use std::time::Duration;

use hub_core::codec::{CodecError, decode_body};
use hub_core::id::{MessageId, NodeId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ClaimOne;
use super::wire::millis;

#[derive(Serialize, Deserialize)]
pub(super) struct ClaimOneV1 {
    owner: u64,
    term: u64,
    message: [u8; 16],
    lease_ms: u64,
}

impl ClaimOneV1 {
    pub(super) fn of(claim: &ClaimOne) -> Self {
        Self {
            owner: claim.owner.0,
            term: claim.term,
            message: claim.message.0.into_bytes(),
            lease_ms: millis(claim.lease),
        }
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<ClaimOne, CodecError> {
    let ClaimOneV1 { owner, term, message, lease_ms } = decode_body(bytes)?;
    Ok(ClaimOne {
        owner: NodeId(owner),
        term,
        message: MessageId(Uuid::from_bytes(message)),
        lease: Duration::from_millis(lease_ms),
    })
}
