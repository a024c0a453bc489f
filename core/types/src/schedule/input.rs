//! The requests that set and patch a schedule.

use std::sync::Arc;

use serde::Serialize;
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use crate::enums::{CatchUpPolicy, OverlapPolicy};
use crate::message::MessageInput;

/// A schedule. It needs either `cron` or `every_seconds`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "cron": "30 2 * * *",
    "time_zone": "Europe/Berlin",
    "message": {"target_service": "demo", "message_type": "report.build", "content": {}}
})))]
pub struct ScheduleInput<'a> {
    /// Minute, hour, day of month, month and day of week; or `@hourly`, `@daily`, `@weekly`, `@monthly` or
    /// `@yearly`.
    #[cfg_attr(feature = "openapi", schema(max_length = 512))]
    pub cron: Option<Arc<str>>,
    /// The IANA time zone of `cron`; default `UTC`.
    pub time_zone: Option<Arc<str>>,
    /// It fires at the multiples of this interval since 1970-01-01T00:00:00Z.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 31_536_000))]
    pub every_seconds: Option<u32>,
    /// What it sends; at most 64 KiB.
    #[cfg_attr(feature = "openapi", schema(value_type = super::ScheduleMessage, required = true))]
    pub message: Option<&'a RawValue>,
    /// `skip` leaves a run out while an earlier one is open; default `allow`.
    pub overlap: Option<OverlapPolicy>,
    /// Of the runs that are more than 60 seconds late, `last` sends the newest, and `none` none; default
    /// `last`.
    pub catch_up: Option<CatchUpPolicy>,
    /// Whether it fires by itself. If left out, a new schedule is enabled, and an existing one stays as it
    /// is.
    pub enabled: Option<bool>,
    /// Names the manifest that manages it. If left out, an existing schedule keeps its label.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub label: Option<Arc<str>>,
}

/// Some fields of a schedule. `null` gives a field back. `cron`, `time_zone` and `every_seconds` have one
/// owner together, and so have the members of `message`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"cron": "0 4 * * *", "message": {"target_service": "demo", "message_type": "report.build"}})))]
pub struct SchedulePatch {
    /// A cron expression. The time zone stays unless it is named.
    #[cfg_attr(feature = "openapi", schema(max_length = 512))]
    pub cron: Option<String>,
    /// The IANA time zone of `cron`.
    pub time_zone: Option<String>,
    /// An interval instead of `cron`.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 31_536_000))]
    pub every_seconds: Option<u32>,
    /// The members of the message that change. Each is replaced whole, and `null` removes one.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub message: Option<MessageInput>,
    /// Whether a run is sent while an earlier one is open.
    pub overlap: Option<OverlapPolicy>,
    /// What happens to runs that are more than 60 seconds late.
    pub catch_up: Option<CatchUpPolicy>,
    /// Whether it fires by itself.
    pub enabled: Option<bool>,
}
