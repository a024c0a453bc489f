//! `participant check`: acts as the hub towards a transaction participant, and finds the duties that it
//! fails.

mod branch;
mod coordinator;
mod duty;
mod restart;

use hub_core::delivery::TransportError;
use hub_core::transaction::CallResult;
use serde::Serialize;

pub use coordinator::{Coordinator, Error, Options};
pub use duty::Duty;
pub use restart::Restart;

/// The result for one duty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The duty.
    pub duty: Duty,
    /// Whether the participant fulfils it.
    pub passed: bool,
    /// What the participant did instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
    /// What the participant must do.
    pub rule: &'static str,
}

/// Tests every duty, each with its own transactions. Duties that need a restart are tested only if there is a
/// way to restart.
///
/// # Errors
/// Nothing answers at all.
pub async fn run_checks(coordinator: &Coordinator, restart: Option<&Restart>) -> Result<Vec<Finding>, Error> {
    if let CallResult::NoResponse(class) = coordinator.begin()?.status().await {
        let hint = if class == TransportError::Broken.into_str() { coordinator.signature_hint() } else { "" };
        return Err(Error::Unreachable(class, hint));
    }
    let mut findings = Vec::new();
    for duty in Duty::ALL {
        if let Some(tried) = duty.check(coordinator, restart).await {
            findings.push(Finding { duty, passed: tried.is_ok(), found: tried.err(), rule: duty.rule() });
        }
    }
    Ok(findings)
}
