//! The body that sets a schedule: its description for the OpenAPI document, and how it is read.

use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::id::ServiceName;
use hub_core::schedule::{CatchUp, Definition, MAX_INTERVAL_S, Overlap, Timing};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::view::ScheduleMessage;
use crate::json::{self, Reader};
use crate::problem::Problem;
use crate::v1::admission::Admission;

/// The fields of [`ScheduleMessage`].
const MESSAGE_FIELDS: [&str; 12] = [
    "sender_service",
    "target_service",
    "topic",
    "message_type",
    "content",
    "metadata",
    "priority",
    "max_retries",
    "ordering_key",
    "tenant",
    "ttl_seconds",
    "keep_reply",
];

/// A schedule. It needs either `cron` or `every_seconds`.
#[derive(ToSchema)]
#[schema(example = json!({
    "cron": "30 2 * * *",
    "time_zone": "Europe/Berlin",
    "message": {"target_service": "demo", "message_type": "report.build", "content": {}}
}))]
pub(super) struct ScheduleInput<'a> {
    /// Minute, hour, day of month, month and day of week; or `@hourly`, `@daily`, `@weekly`, `@monthly` or
    /// `@yearly`.
    #[schema(value_type = Option<String>, max_length = 512)]
    cron: Option<Arc<str>>,
    /// The IANA time zone of `cron`; default `UTC`.
    #[schema(value_type = Option<String>)]
    time_zone: Option<Arc<str>>,
    /// It fires at the multiples of this interval since 1970-01-01T00:00:00Z.
    #[schema(minimum = 1, maximum = 31_536_000)]
    every_seconds: Option<u32>,
    /// What it sends; at most 64 KiB.
    #[schema(value_type = ScheduleMessage)]
    message: &'a RawValue,
    /// `skip` leaves a run out while an earlier one is open; default `allow`.
    #[schema(value_type = Option<crate::enums::OverlapPolicy>)]
    overlap: Option<Overlap>,
    /// Of the runs that are more than 60 seconds late, `last` sends the newest, and `none` none; default
    /// `last`.
    #[schema(value_type = Option<crate::enums::CatchUpPolicy>)]
    catch_up: Option<CatchUp>,
    /// Whether it fires by itself. If left out, a new schedule is enabled, and an existing one stays as it
    /// is.
    pub(super) enabled: Option<bool>,
    /// Names the manifest that manages it. If left out, an existing schedule keeps its label.
    #[schema(value_type = Option<String>, min_length = 1, max_length = 100)]
    label: Option<Arc<str>>,
}

impl<'a> ScheduleInput<'a> {
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, Problem> {
        json::read_valid(body, |reader| Self {
            cron: reader.text("cron").map(|text| text.trim().into()),
            time_zone: reader.text("time_zone").map(|text| text.trim().into()),
            every_seconds: reader.number("every_seconds", 1, MAX_INTERVAL_S),
            message: reader.required("message", Reader::value).unwrap_or(RawValue::NULL),
            overlap: reader.choice("overlap", &[Overlap::Allow, Overlap::Skip], Overlap::as_str),
            catch_up: reader.choice("catch_up", &[CatchUp::Last, CatchUp::None], CatchUp::as_str),
            enabled: reader.typed("enabled", "true or false"),
            label: reader.text("label").map(Arc::from),
        })
    }

    /// Checks the timing, and the message as a send does. Without `default_sender`, the sender defaults to
    /// the caller.
    pub(super) async fn admit(
        &self,
        admission: &Admission<'_>,
        default_sender: Option<&ServiceName>,
    ) -> Result<Definition, Problem> {
        let mut names_topic = false;
        let message = admission
            .admit_template(self.message, &MESSAGE_FIELDS, |input| {
                names_topic = input.topic.is_some();
                if let Some(sender) = default_sender {
                    input.sender_service.get_or_insert_with(|| sender.to_string());
                }
            })
            .await?;
        let (timing, message) = match (self.timing(), message) {
            (Ok(timing), Ok(message)) => (timing, message),
            (timing, message) => {
                let in_message =
                    message.err().into_iter().flatten().map(|error| error.with_prefix("/message"));
                return Err(Problem::fields(timing.err().into_iter().flatten().chain(in_message).collect()));
            }
        };
        let definition = Definition {
            timing,
            is_publication: names_topic || admission.hub.view.current().topic(&message.target).is_some(),
            message,
            overlap: self.overlap.unwrap_or_default(),
            catch_up: self.catch_up.unwrap_or_default(),
            label: self.label.clone(),
        };
        definition.check().map_err(|error| Problem::fields(vec![error]))?;
        Ok(definition)
    }

    fn timing(&self) -> Result<Timing, Vec<FieldError>> {
        let invalid = |pointer, detail| Err(vec![FieldError::invalid(pointer, detail)]);
        let time_zone = self.time_zone.clone().unwrap_or_else(|| "UTC".into());
        let timing = match (self.cron.as_deref(), self.every_seconds) {
            (Some(expression), None) => Timing::cron(expression, time_zone),
            (None, Some(seconds)) if &*time_zone == "UTC" => Timing::Every { seconds },
            (None, Some(_)) => {
                return invalid("/time_zone", "applies only to cron: an interval is the same in every zone");
            }
            (Some(_), Some(_)) => {
                return invalid("/every_seconds", "cannot be combined with cron: use one or the other");
            }
            (None, None) => return invalid("/cron", "is required, unless there is every_seconds"),
        };
        timing.timetable()?;
        Ok(timing)
    }
}
