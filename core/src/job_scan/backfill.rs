//! Which publications a [backfill](crate::backfill::Backfill) copies.

use crate::control::State;
use crate::id::ServiceName;
use crate::message::Record;
use crate::publication::Publication;
use crate::topic::has_copy_for;

/// Whether a publication was fanned out without a subscriber that would get it now. Needs its last attempt.
pub(super) fn is_lacking(record: &Record, subscriber: &ServiceName, state: &State) -> bool {
    let message = &record.message;

    // An earlier topic of this name may have been another team's.
    let accepted_at = message.topic_as_of().unwrap_or(message.created_at);
    let is_of_this_topic = state.topic(&message.target).is_some_and(|topic| topic.created_at <= accepted_at);

    // An erasure has removed the metadata that the filters ask for.
    let is_wanted = message.erased_at().is_some() || Publication::new(message, state).is_for(subscriber);

    is_of_this_topic && is_wanted && has_copy_for(record, subscriber) == Some(false)
}
