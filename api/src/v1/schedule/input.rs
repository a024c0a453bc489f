//! The bodies that set and patch a schedule: how the OpenAPI document describes them, and how they are read.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::schedule::{
    CatchUp, Definition, MAX_INTERVAL_S, Overlap, ScheduleField, ScheduleValues, ScheduledMessage, Timing,
};
use serde_json::value::{RawValue, to_raw_value};
use utoipa::ToSchema;

use super::view::ScheduleMessage;
use crate::json::{self, Reader, Shape};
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
    #[schema(max_length = 512)]
    cron: Option<Arc<str>>,
    /// The IANA time zone of `cron`; default `UTC`.
    time_zone: Option<Arc<str>>,
    /// It fires at the multiples of this interval since 1970-01-01T00:00:00Z.
    #[schema(minimum = 1, maximum = 31_536_000)]
    every_seconds: Option<u32>,
    /// What it sends; at most 64 KiB.
    #[schema(value_type = ScheduleMessage, required = true)]
    message: Option<&'a RawValue>,
    /// `skip` leaves a run out while an earlier one is open; default `allow`.
    #[schema(value_type = Option<crate::enums::OverlapPolicy>)]
    overlap: Option<Overlap>,
    /// Of the runs that are more than 60 seconds late, `last` sends the newest, and `none` none; default
    /// `last`.
    #[schema(value_type = Option<crate::enums::CatchUpPolicy>)]
    catch_up: Option<CatchUp>,
    /// Whether it fires by itself. If left out, a new schedule is enabled, and an existing one stays as it
    /// is.
    enabled: Option<bool>,
    /// Names the manifest that manages it. If left out, an existing schedule keeps its label.
    #[schema(min_length = 1, max_length = 100)]
    pub(super) label: Option<Arc<str>>,
}

/// Some fields of a schedule. `null` gives a field back. `cron`, `time_zone` and `every_seconds` have one
/// owner together, and so have the members of `message`.
#[derive(ToSchema)]
#[schema(example = json!({"cron": "0 4 * * *", "message": {"target_service": "demo", "message_type": "report.build"}}))]
#[expect(dead_code, reason = "it only describes the body")]
pub(super) struct SchedulePatch {
    /// A cron expression. The time zone stays unless it is named.
    #[schema(max_length = 512)]
    cron: Option<String>,
    /// The IANA time zone of `cron`.
    time_zone: Option<String>,
    /// An interval instead of `cron`.
    #[schema(minimum = 1, maximum = 31_536_000)]
    every_seconds: Option<u32>,
    /// The members of the message that change. Each is replaced whole, and `null` removes one.
    #[schema(value_type = Option<Object>)]
    message: Option<Box<RawValue>>,
    /// Whether a run is sent while an earlier one is open.
    overlap: Option<crate::enums::OverlapPolicy>,
    /// What happens to runs that are more than 60 seconds late.
    catch_up: Option<crate::enums::CatchUpPolicy>,
    /// Whether it fires by itself.
    enabled: Option<bool>,
}

impl<'a> ScheduleInput<'a> {
    /// Reads a whole schedule.
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, Problem> {
        json::read_valid(body, |reader| Self {
            message: reader.required("message", Reader::value),
            label: reader.text("label").map(Arc::from),
            ..Self::read_timing_and_policies(reader)
        })
    }

    /// Reads a patch, and the fields that it gives back.
    pub(super) fn parse_patch(body: &'a [u8]) -> Result<(Self, Vec<ScheduleField>), Problem> {
        json::read_valid(body, |reader| {
            let nulls = reader.nulls();
            let input = Self { message: reader.value("message"), ..Self::read_timing_and_policies(reader) };

            let is_null = |name: &str| nulls.iter().any(|null| null == name);
            let is_unset = |field: &ScheduleField| match field {
                ScheduleField::Timing => {
                    !input.has_timing() && ["cron", "time_zone", "every_seconds"].into_iter().any(is_null)
                }
                other => is_null(&other.to_string()),
            };
            let unset = ScheduleField::ALL.into_iter().filter(is_unset).collect();
            (input, unset)
        })
    }

    fn read_timing_and_policies(reader: &mut Reader<'a, '_, '_>) -> Self {
        Self {
            cron: reader.text("cron").map(|text| text.trim().into()),
            time_zone: reader.text("time_zone").map(|text| text.trim().into()),
            every_seconds: reader.number("every_seconds", 1, MAX_INTERVAL_S),
            overlap: reader.choice("overlap", &[Overlap::Allow, Overlap::Skip], <&str>::from),
            catch_up: reader.choice("catch_up", &[CatchUp::Last, CatchUp::None], <&str>::from),
            enabled: reader.typed("enabled", "true or false"),
            message: None,
            label: None,
        }
    }

    /// Checks a whole schedule, which replaces `old`. Its sender stays unless it is named.
    pub(super) async fn admit(
        &self,
        admission: &Admission<'_>,
        old: Option<&Definition>,
    ) -> Result<ScheduleValues, Problem> {
        let values = self.check(admission, Some(self.timing()), self.message, old).await?;

        // Also what another owner overrides must be valid.
        let checked = values.clone().into_definition(self.label.clone()).map(|definition| definition.check());
        checked.transpose().map_err(|error| Problem::fields(vec![error]))?;
        Ok(values)
    }

    /// Checks a patch of `old`, from which it completes a timing or a message that it names in part.
    pub(super) async fn admit_patch(
        mut self,
        admission: &Admission<'_>,
        old: Option<&Definition>,
    ) -> Result<ScheduleValues, Problem> {
        if let Some(Timing::Cron { expression, time_zone }) = old.map(|old| &old.timing)
            && self.has_timing()
            && self.every_seconds.is_none()
        {
            self.cron.get_or_insert_with(|| Arc::clone(expression));
            self.time_zone.get_or_insert_with(|| Arc::clone(time_zone));
        }

        let message = self.message.map(|given| patched_message(given, old)).transpose()?;
        self.check(admission, self.has_timing().then(|| self.timing()), message.as_deref(), old).await
    }

    /// Checks the message as a send does, and reports its mistakes together with those of the timing.
    async fn check(
        &self,
        admission: &Admission<'_>,
        timing: Option<Result<Timing, Vec<FieldError>>>,
        message: Option<&RawValue>,
        old: Option<&Definition>,
    ) -> Result<ScheduleValues, Problem> {
        let message = match message {
            Some(message) => Some(admit_message(admission, message, old).await?),
            None => None,
        };

        match (timing.transpose(), message.transpose()) {
            (Ok(timing), Ok(message)) => {
                let Self { overlap, catch_up, enabled, .. } = *self;
                Ok(ScheduleValues { timing, message, overlap, catch_up, enabled })
            }
            (timing, message) => {
                let in_message =
                    message.err().into_iter().flatten().map(|error| error.with_prefix("/message"));
                Err(Problem::fields(timing.err().into_iter().flatten().chain(in_message).collect()))
            }
        }
    }

    const fn has_timing(&self) -> bool {
        self.cron.is_some() || self.time_zone.is_some() || self.every_seconds.is_some()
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

/// An operator who changes a schedule does not take it from its service.
async fn admit_message(
    admission: &Admission<'_>,
    message: &RawValue,
    old: Option<&Definition>,
) -> Result<Result<ScheduledMessage, Vec<FieldError>>, Problem> {
    let mut names_topic = false;
    let template = admission
        .admit_template(message, &MESSAGE_FIELDS, |input| {
            names_topic = input.topic.is_some();
            if let Some(old) = old {
                input.sender_service.get_or_insert_with(|| old.message.sender.to_string());
            }
        })
        .await?;

    Ok(template.map(|template| ScheduledMessage {
        is_publication: names_topic || admission.hub.view.current().topic(&template.target).is_some(),
        template,
    }))
}

/// The message of `old` with the `given` members in place of its own. A new one has the content `{}`.
fn patched_message(given: &RawValue, old: Option<&Definition>) -> Result<Box<RawValue>, Problem> {
    let internal = |error: serde_json::Error| Problem::internal().with_cause(error.to_string());
    // What is no object is refused later, with its field.
    let Shape::Object(named) = json::shape_of(given) else { return Ok(given.to_owned()) };

    let current = match old {
        Some(old) => serde_json::to_string(&ScheduleMessage::new(&old.message, old.is_publication, true)?),
        None => Ok(r#"{"content": {}}"#.to_owned()),
    }
    .map_err(internal)?;
    let mut members: BTreeMap<&str, &RawValue> = serde_json::from_str(&current).map_err(internal)?;

    const TARGETS: [&str; 2] = ["target_service", "topic"];
    if named.iter().any(|(name, _)| TARGETS.contains(&&**name)) {
        members.retain(|name, _| !TARGETS.contains(name));
    }
    members.extend(named.iter().map(|(name, value)| (&**name, *value)));
    to_raw_value(&members).map_err(internal)
}
