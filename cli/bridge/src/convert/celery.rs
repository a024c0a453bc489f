//! What Celery says in places of its own, and what every route must heed: the times of a task, and whether a
//! result is final.

use hub_core::time::Timestamp;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::ConvertError;
use super::mapping::{Fields, Source};

/// The header before whose time a task must not run.
pub(super) const ETA: &str = "eta";
/// The header after whose time it must not run.
pub(super) const EXPIRES: &str = "expires";

/// A task can report any other state, under a name of its own.
const FINAL_STATES: [&str; 3] = ["SUCCESS", "FAILURE", "REVOKED"];

/// The time in one of these headers. In a message that is no task, they may mean anything.
pub(super) fn task_time(fields: &Fields<'_>, header: &str) -> Result<Option<Timestamp>, ConvertError> {
    let is_task = ["task", "id"].iter().all(|name| fields.message.headers.contains_key(name));
    if is_task { fields.time(Some(&Source::optional_header(header))) } else { Ok(None) }
}

/// Whether a reply is the state of a task that has not ended.
pub(super) fn is_progress(body: &RawValue) -> bool {
    #[derive(Deserialize)]
    struct State {
        status: String,
        #[serde(rename = "task_id")]
        _task_id: String,
        #[serde(rename = "traceback")]
        _traceback: IgnoredAny,
        #[serde(rename = "children")]
        _children: IgnoredAny,
    }

    body.get().starts_with('{')
        && serde_json::from_str::<State>(body.get())
            .is_ok_and(|state| !FINAL_STATES.contains(&&*state.status))
}
