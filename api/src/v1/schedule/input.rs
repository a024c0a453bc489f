//! Reads and checks the bodies that set and patch a schedule.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::schedule::{
    CatchUp, Definition, MAX_INTERVAL_S, Overlap, ScheduleField, ScheduleValues, ScheduledMessage, Timing,
};
use hub_types::enums::{CatchUpPolicy, OverlapPolicy};
use hub_types::schedule::ScheduleInput;
use serde_json::value::{RawValue, to_raw_value};

use super::view::message_view;
use crate::json::{self, Reader, Shape};
use crate::problem::Problem;
use crate::v1::admission::Admission;

/// The fields of [`ScheduleMessage`](hub_types::schedule::ScheduleMessage).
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

/// Reads a whole schedule.
pub(super) fn parse(body: &[u8]) -> Result<ScheduleInput<'_>, Problem> {
    json::read_valid(body, |reader| ScheduleInput {
        message: reader.required("message", Reader::value),
        label: reader.text("label").map(Arc::from),
        ..read_timing_and_policies(reader)
    })
}

/// Reads a patch, and the fields that it gives back.
pub(super) fn parse_patch(body: &[u8]) -> Result<(ScheduleInput<'_>, Vec<ScheduleField>), Problem> {
    json::read_valid(body, |reader| {
        let nulls = reader.nulls();
        let input = ScheduleInput { message: reader.value("message"), ..read_timing_and_policies(reader) };

        let is_null = |name: &str| nulls.iter().any(|null| null == name);
        let is_unset = |field: &ScheduleField| match field {
            ScheduleField::Timing => {
                !has_timing(&input) && ["cron", "time_zone", "every_seconds"].into_iter().any(is_null)
            }
            other => is_null(&other.to_string()),
        };
        let unset = ScheduleField::ALL.into_iter().filter(is_unset).collect();
        (input, unset)
    })
}

fn read_timing_and_policies<'a>(reader: &mut Reader<'a, '_, '_>) -> ScheduleInput<'a> {
    ScheduleInput {
        cron: reader.text("cron").map(|text| text.trim().into()),
        time_zone: reader.text("time_zone").map(|text| text.trim().into()),
        every_seconds: reader.number("every_seconds", 1, MAX_INTERVAL_S),
        overlap: reader.choice("overlap", &[OverlapPolicy::Allow, OverlapPolicy::Skip], <&str>::from),
        catch_up: reader.choice("catch_up", &[CatchUpPolicy::Last, CatchUpPolicy::None], <&str>::from),
        enabled: reader.typed("enabled", "true or false"),
        message: None,
        label: None,
    }
}

/// Checks a whole schedule, which replaces `old`. Its sender stays unless it is named.
pub(super) async fn admit(
    input: &ScheduleInput<'_>,
    admission: &Admission<'_>,
    old: Option<&Definition>,
) -> Result<ScheduleValues, Problem> {
    let values = check(input, admission, Some(timing(input)), input.message, old).await?;

    // Also what another owner overrides must be valid.
    let checked = values.clone().into_definition(input.label.clone()).map(|definition| definition.check());
    checked.transpose().map_err(|error| Problem::fields(vec![error]))?;
    Ok(values)
}

/// Checks a patch of `old`, from which it completes a timing or a message that it names in part.
pub(super) async fn admit_patch(
    mut input: ScheduleInput<'_>,
    admission: &Admission<'_>,
    old: Option<&Definition>,
) -> Result<ScheduleValues, Problem> {
    if let Some(Timing::Cron { expression, time_zone }) = old.map(|old| &old.timing)
        && has_timing(&input)
        && input.every_seconds.is_none()
    {
        input.cron.get_or_insert_with(|| Arc::clone(expression));
        input.time_zone.get_or_insert_with(|| Arc::clone(time_zone));
    }

    let message = input.message.map(|given| patched_message(given, old)).transpose()?;
    check(&input, admission, has_timing(&input).then(|| timing(&input)), message.as_deref(), old).await
}

/// Checks the message as a send does, and reports its mistakes together with those of the timing.
async fn check(
    input: &ScheduleInput<'_>,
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
            let overlap = input.overlap.map(|policy| match policy {
                OverlapPolicy::Allow => Overlap::Allow,
                OverlapPolicy::Skip => Overlap::Skip,
            });
            let catch_up = input.catch_up.map(|policy| match policy {
                CatchUpPolicy::Last => CatchUp::Last,
                CatchUpPolicy::None => CatchUp::None,
            });
            Ok(ScheduleValues { timing, message, overlap, catch_up, enabled: input.enabled })
        }
        (timing, message) => {
            let in_message = message.err().into_iter().flatten().map(|error| error.with_prefix("/message"));
            Err(Problem::fields(timing.err().into_iter().flatten().chain(in_message).collect()))
        }
    }
}

const fn has_timing(input: &ScheduleInput<'_>) -> bool {
    input.cron.is_some() || input.time_zone.is_some() || input.every_seconds.is_some()
}

fn timing(input: &ScheduleInput<'_>) -> Result<Timing, Vec<FieldError>> {
    let invalid = |pointer, detail| Err(vec![FieldError::invalid(pointer, detail)]);
    let time_zone = input.time_zone.clone().unwrap_or_else(|| "UTC".into());
    let timing = match (input.cron.as_deref(), input.every_seconds) {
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
        Some(old) => serde_json::to_string(&message_view(&old.message, old.is_publication, true)?),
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
