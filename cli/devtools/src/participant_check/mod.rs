//! `participant check`: acts as the hub towards a transaction participant, and finds the duties that it fails.

mod branch;
mod duty;
mod hub;
mod restart;

use hub_core::delivery::TransportError;
use hub_core::transaction::Answer;
use serde::Serialize;

pub use duty::Duty;
pub use hub::{Error, Hub, Options};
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

/// Tests every duty, each with its own transactions. Duties that need a restart are tested only if there is a way to restart.
///
/// # Errors
/// Nothing answers at all.
pub async fn examine(hub: &Hub, restart: Option<&Restart>) -> Result<Vec<Finding>, Error> {
    if let Answer::Silence(class) = hub.begin()?.status().await {
        let hint = if class == TransportError::Broken.as_str() { hub.about_signature() } else { "" };
        return Err(Error::Silent(class, hint));
    }
    let mut findings = Vec::new();
    for duty in Duty::ALL {
        if let Some(tried) = duty.tried(hub, restart).await {
            findings.push(Finding { duty, passed: tried.is_ok(), found: tried.err(), rule: duty.rule() });
        }
    }
    Ok(findings)
}
