//! The pair of a sender and a target, by which messages are counted.

use serde::{Deserialize, Serialize};

use super::Extras;
use crate::id::ServiceName;

/// The messages from one sender to one target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Flow {
    /// A service or a topic.
    pub sender: ServiceName,
    /// A service or a topic.
    pub target: ServiceName,
}

impl Flow {
    /// The flow of a message. A subscriber's copy comes from its topic.
    #[must_use]
    pub fn new(sender: &ServiceName, target: &ServiceName, extras: Option<&Extras>) -> Self {
        let sender = extras.and_then(|extras| extras.topic.as_ref()).unwrap_or(sender);
        Self { sender: sender.clone(), target: target.clone() }
    }
}
