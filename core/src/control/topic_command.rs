//! What can be proposed about topics. `Register` creates one, with the mode `topic`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::backfill::{BackfillPhase, BackfillRequest};
use crate::id::ServiceName;
use crate::job::JobId;
use crate::topic::Subscription;

/// A command about a topic. Needs [`Formats::V0_3`](crate::formats::Formats::V0_3). Those about a
/// subscription leave it without owners, unlike a [`SubscriptionUpdate`](super::SubscriptionUpdate).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicCommand {
    /// Removes a topic with its subscriptions, but never a service. Replies with `Done`.
    Delete { topic: ServiceName },
    /// Adds a subscription, or replaces its filters. Replies with `Changed`: 1 if it is new, or else 0.
    Subscribe {
        topic: ServiceName,
        /// The subscriber.
        service: ServiceName,
        /// Its filters.
        subscription: Arc<Subscription>,
    },
    /// Like `Subscribe`, and starts a backfill unless it is a repeat. Needs
    /// [`Formats::V0_4`](crate::formats::Formats::V0_4).
    SubscribeSince {
        topic: ServiceName,
        /// The subscriber.
        service: ServiceName,
        /// Its filters.
        subscription: Arc<Subscription>,
        /// The backfill.
        request: Box<BackfillRequest>,
    },
    /// Ends a phase of a backfill whose job has ended. Has no effect on another job or phase. Replies with
    /// `Done`.
    EndBackfillPhase {
        /// The topic, which may be deleted.
        topic: ServiceName,
        /// The subscriber.
        service: ServiceName,
        /// The job of the backfill.
        job: JobId,
        phase: BackfillPhase,
    },
    /// Removes a subscription. Replies with `Done`.
    Unsubscribe {
        topic: ServiceName,
        /// The subscriber.
        service: ServiceName,
    },
}
