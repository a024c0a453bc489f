//! Parses a [`MessageInput`] and checks it against every limit. Both steps collect their errors, so that a
//! client learns all its mistakes at once.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hub_types::message::{CheckInput, MessageInput};

use super::{Extras, HoldKind, IdempotencyKey, Limits, NewMessage, Priority};
use crate::error::FieldError;
use crate::id::{MessageId, ServiceName};
use crate::json::{self, JsonError, RootKind};
use crate::parse::quotes_hint;
use crate::text::{is_path, is_short_text};
use crate::time::Timestamp;

/// Fields of later versions: rejected, so that they are not silently ignored.
const UNSUPPORTED_FIELDS: [&str; 1] = ["schedule"];

/// The longest `ordering_key`, in characters.
const MAX_ORDERING_KEY_CHARS: usize = 128;

/// How many fields are read. A message has fewer than 20, so one with more than this has a full list of
/// errors before the rest.
const MAX_FIELDS: usize = 3 * FieldError::MAX_LISTED;

/// Longest `ttl_seconds`: ten years.
const MAX_TTL: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// The longest `correlation_id` and `reply_to`, in characters.
pub(crate) const MAX_LABEL_CHARS: usize = 255;
/// How long a sender may take to decide about a held message before it is asked, in seconds.
const DEFAULT_CHECK_AFTER_S: i64 = 60;
/// The longest such time: a day.
const MAX_CHECK_AFTER_S: i64 = 86_400;

/// A message that is not checked yet. [`Self::check`] turns it into a [`NewMessage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// The fields. One that is missing, `null` or of the wrong type is `None`; only `content` may be `null`.
    pub input: MessageInput,
    /// The nesting depth of the text that this was parsed from, if there was one.
    pub depth: Option<usize>,
    /// Errors found while parsing.
    pub errors: Vec<FieldError>,
    /// From when `delay_seconds` and `ttl_seconds` count, if that is before the request.
    pub written_at: Option<Timestamp>,
}

impl From<MessageInput> for Draft {
    fn from(input: MessageInput) -> Self {
        Self { input, depth: None, errors: Vec::new(), written_at: None }
    }
}

impl Draft {
    /// Parses a JSON object. Wrong types, unknown, repeated and unsupported fields are kept in
    /// [`Self::errors`]; an error means that the text is not JSON at all.
    pub fn parse(text: &str) -> Result<Self, JsonError> {
        let shape = json::scan_first(text, usize::MAX, MAX_FIELDS)?;
        let mut draft = Self { depth: Some(shape.depth), ..MessageInput::default().into() };
        if shape.root != RootKind::Object {
            draft.errors.push(FieldError::invalid("", "must be an object"));
            return Ok(draft);
        }
        let mut seen = BTreeSet::new();
        for (name, value) in shape.members {
            if draft.errors.len() >= FieldError::MAX_LISTED {
                break;
            }
            let Some(name) = member_name(slice(text, name)) else {
                draft.errors.push(FieldError::invalid("", "has a field whose name is not Unicode"));
                continue;
            };
            if !seen.insert(name.clone()) {
                draft.errors.push(FieldError::invalid(json::pointer(&name), "appears twice"));
            } else if let Err(error) = parse_field(&mut draft.input, &name, slice(text, value)) {
                draft.errors.push(error);
            }
        }
        Ok(draft)
    }

    /// Checks everything. `entry` is the new message's id, the current time, and the message's maximum age,
    /// which counts from its first due time. `sender` is the caller's own service, used if the draft names
    /// none. The message has no trace and no idempotency key yet: a key belongs to a caller and a body, which
    /// are not known here.
    ///
    /// # Errors
    /// What is wrong with it: the first [`FieldError::MAX_LISTED`] errors.
    pub fn check(
        self,
        limits: &Limits,
        entry: (MessageId, Timestamp, Duration),
        sender: Option<&ServiceName>,
    ) -> Result<NewMessage, Vec<FieldError>> {
        match self.check_allowing_expired(limits, entry, sender)? {
            (message, None) => Ok(message),
            (_, Some(expired)) => Err(vec![expired]),
        }
    }

    /// Like [`Self::check`], but for a message that may have been accepted before. If its only error is that
    /// it has expired, returns that error together with the message.
    ///
    /// # Errors
    /// What is wrong with it: the first [`FieldError::MAX_LISTED`] errors.
    pub fn check_allowing_expired(
        self,
        limits: &Limits,
        (id, now, max_age): (MessageId, Timestamp, Duration),
        sender: Option<&ServiceName>,
    ) -> Result<(NewMessage, Option<FieldError>), Vec<FieldError>> {
        // No `..` here: a new field must be checked.
        let MessageInput {
            sender_service,
            target_service,
            message_type,
            content,
            metadata,
            priority,
            delay_seconds,
            deliver_at,
            ttl_seconds,
            expires_at,
            max_retries,
            idempotency_key,
            transaction_id,
            check,
            check_after_seconds,
            topic,
            ordering_key,
            keep_reply,
            tenant,
        } = self.input;

        let written_at = self.written_at.map_or(now, |at| at.min(now));
        let mut validator = Validator { limits, now, written_at, errors: self.errors, expired: None };
        let sender = match sender_service {
            None => sender.cloned(),
            given => validator.name("/sender_service", given),
        };
        let target_pointer =
            if topic.is_some() || validator.has_error("/topic") { "/topic" } else { "/target_service" };
        let target = validator.target(target_service, topic);
        let ordering_key =
            validator.ordering_key(ordering_key, deliver_at.is_some() || delay_seconds.is_some());
        let message_type = validator.message_type(message_type);
        let tenant = validator.tenant(tenant);
        let content = validator.content(content, self.depth);
        let correlation_id = metadata.as_deref().and_then(|text| validator.metadata(text));
        let priority = validator.bounded_u8("/priority", priority, Priority::MAX);
        let max_retries = validator.bounded_u8("/max_retries", max_retries, 100);
        let deliver_at = validator.deliver_at(deliver_at, delay_seconds);
        let expires_at = validator.expires_at(expires_at, ttl_seconds, deliver_at);
        validator.key(idempotency_key.as_deref());
        let hold = validator.hold(transaction_id, check, check_after_seconds);

        for (pointer, missing) in [
            ("/sender_service", sender.is_none()),
            (target_pointer, target.is_none()),
            ("/message_type", message_type.is_none()),
            ("/content", content.is_none()),
        ] {
            // A field that could not be read is not missing: one error is enough.
            if missing && !validator.has_error(pointer) {
                validator.reject(pointer, "is missing");
            }
        }

        match (sender, target, message_type, content) {
            (Some(sender), Some(target), Some(message_type), Some(content))
                if validator.errors.is_empty() =>
            {
                // A time in the past means now. Otherwise the message would look long overdue, and its
                // target's backlog too old.
                let deliver_at = deliver_at.map(|at| at.max(now));
                let message = NewMessage {
                    id,
                    sender,
                    target,
                    message_type,
                    content,
                    metadata,
                    correlation_id,
                    priority: priority.and_then(Priority::new).unwrap_or_default(),
                    created_at: now,
                    deliver_at,
                    expires_at,
                    too_old_at: deliver_at.unwrap_or(now).plus(max_age),
                    max_retries,
                    traceparent: None,
                    idempotency: None,
                    hold,
                    ordering_key,
                    extras: Extras { keep_reply: keep_reply.unwrap_or(false), tenant, ..Extras::default() }
                        .unless_empty(),
                };
                Ok((message, validator.expired))
            }
            _ => {
                validator.errors.extend(validator.expired);
                validator.errors.truncate(FieldError::MAX_LISTED);
                Err(validator.errors)
            }
        }
    }
}

/// Whether a message may have this ordering key.
#[must_use]
pub fn is_ordering_key(key: &str) -> bool {
    (1..=MAX_ORDERING_KEY_CHARS).contains(&key.chars().count()) && !key.chars().any(char::is_control)
}

/// A tenant has the form of an ordering key.
///
/// # Errors
/// What that form is.
pub fn check_tenant(tenant: &str) -> Result<(), &'static str> {
    if is_ordering_key(tenant) {
        Ok(())
    } else {
        Err("must be 1 to 128 characters, none of them a control character")
    }
}

/// Parses one member of the JSON object into its field.
fn parse_field(input: &mut MessageInput, name: &str, value: &str) -> Result<(), FieldError> {
    // No `..` here: a new field must be parsed.
    let MessageInput {
        sender_service,
        target_service,
        message_type,
        content,
        metadata,
        priority,
        delay_seconds,
        deliver_at,
        ttl_seconds,
        expires_at,
        max_retries,
        idempotency_key,
        transaction_id,
        check,
        check_after_seconds,
        topic,
        ordering_key,
        keep_reply,
        tenant,
    } = input;
    let is_null = value == "null";
    let invalid = |detail: &str| FieldError::invalid(json::pointer(name), detail);
    let string = || {
        serde_json::from_str::<Option<String>>(value)
            .map_err(|_| invalid(&format!("must be a string{}", quotes_hint::<String>(value))))
    };
    let integer = || match json::parse_integer(value).map(i64::try_from) {
        Some(Ok(number)) => Ok(Some(number)),
        _ if is_null => Ok(None),
        _ => Err(invalid(&format!("must be a whole number{}", quotes_hint::<i64>(value)))),
    };
    match name {
        "sender_service" => *sender_service = string()?,
        "target_service" => *target_service = string()?,
        "message_type" => *message_type = string()?,
        "content" => *content = Some(value.into()),
        "metadata" => *metadata = (!is_null).then(|| value.into()),
        "priority" => *priority = integer()?,
        "delay_seconds" => *delay_seconds = integer()?,
        "deliver_at" => *deliver_at = string()?,
        "ttl_seconds" => *ttl_seconds = integer()?,
        "expires_at" => *expires_at = string()?,
        "max_retries" => *max_retries = integer()?,
        "idempotency_key" => *idempotency_key = string()?,
        "transaction_id" => *transaction_id = string()?,
        "check" => {
            *check = serde_json::from_str(value).map_err(|_| invalid("must be an object with a `path`"))?;
        }
        "check_after_seconds" => *check_after_seconds = integer()?,
        "topic" => *topic = string()?,
        "ordering_key" => *ordering_key = string()?,
        "tenant" => *tenant = string()?,
        "keep_reply" => {
            *keep_reply = serde_json::from_str(value)
                .map_err(|_| invalid(&format!("must be true or false{}", quotes_hint::<bool>(value))))?;
        }
        _ if !UNSUPPORTED_FIELDS.contains(&name) => return Err(invalid("is not a known field")),
        _ if !is_null => return Err(FieldError::unsupported(json::pointer(name))),
        _ => {}
    }
    Ok(())
}

fn slice(text: &str, range: Range<usize>) -> &str {
    text.get(range).unwrap_or_default()
}

/// The name in a well-formed JSON string; `None` if its escapes are not Unicode.
fn member_name(quoted: &str) -> Option<Cow<'_, str>> {
    if quoted.contains('\\') {
        return serde_json::from_str(quoted).ok().map(Cow::Owned);
    }
    quoted.strip_prefix('"')?.strip_suffix('"').map(Cow::Borrowed)
}

struct Validator<'a> {
    limits: &'a Limits,
    now: Timestamp,
    written_at: Timestamp,
    errors: Vec<FieldError>,
    /// Why no delivery can begin before the message expires.
    expired: Option<FieldError>,
}

impl Validator<'_> {
    fn reject(&mut self, pointer: &str, detail: impl Into<String>) {
        FieldError::invalid(pointer, detail).add_to(&mut self.errors);
    }

    /// Whether this field already has an error.
    fn has_error(&self, pointer: &str) -> bool {
        self.errors.iter().any(|error| error.pointer == pointer)
    }

    fn name(&mut self, pointer: &str, text: Option<String>) -> Option<ServiceName> {
        match text?.parse() {
            Ok(name) => Some(name),
            Err(error) => {
                self.reject(pointer, format!("{error}"));
                None
            }
        }
    }

    fn target(&mut self, service: Option<String>, topic: Option<String>) -> Option<ServiceName> {
        if service.is_some() && topic.is_some() {
            self.reject("/topic", "cannot be combined with target_service: use one or the other");
            return None;
        }
        self.name("/target_service", service).or_else(|| self.name("/topic", topic))
    }

    fn ordering_key(&mut self, key: Option<String>, is_scheduled: bool) -> Option<Arc<str>> {
        let key = key?;
        if !is_ordering_key(&key) {
            self.reject("/ordering_key", "must be 1 to 128 characters, none of them a control character");
        } else if is_scheduled {
            let detail = "cannot be combined with deliver_at or delay_seconds: the later messages of the key would wait, too";
            self.reject("/ordering_key", detail);
        }
        Some(key.into())
    }

    fn tenant(&mut self, tenant: Option<String>) -> Option<Arc<str>> {
        let tenant = tenant?;
        if let Err(detail) = check_tenant(&tenant) {
            self.reject("/tenant", detail);
        }
        Some(tenant.into())
    }

    fn message_type(&mut self, text: Option<String>) -> Option<Arc<str>> {
        let text = text?;
        if is_short_text(&text) {
            return Some(text.into());
        }
        self.reject("/message_type", "must be 1 to 100 characters, none of them a control character");
        None
    }

    /// `depth` is that of the text around it, if it was read from one.
    fn content(&mut self, text: Option<Arc<str>>, depth: Option<usize>) -> Option<Arc<str>> {
        let text = text?;
        let max = self.limits.max_content_bytes;
        let max_depth = self.limits.max_depth;
        // The text around it is well-formed. If that is not nested too deeply, the content needs no scan of
        // its own.
        let is_flat = depth.is_some_and(|depth| depth <= max_depth);
        if text.len() > max {
            self.errors.push(FieldError::too_large("/content", format!("must be at most {max} bytes")));
        } else if !is_flat && let Err(error) = json::scan(&text, max_depth) {
            self.reject("/content", error.to_string());
        } else {
            return Some(text);
        }
        None
    }

    /// Checks the metadata, and returns its `correlation_id`.
    fn metadata(&mut self, text: &str) -> Option<Arc<str>> {
        let max_bytes = self.limits.max_metadata_bytes;
        let max_entries = self.limits.max_metadata_entries;
        if text.len() > max_bytes {
            self.errors
                .push(FieldError::too_large("/metadata", format!("must be at most {max_bytes} bytes")));
            return None;
        }
        let shape = match json::scan(text, self.limits.max_depth) {
            Ok(shape) if shape.root == RootKind::Object => shape,
            Ok(_) => {
                self.reject("/metadata", "must be an object");
                return None;
            }
            Err(error) => {
                self.reject("/metadata", error.to_string());
                return None;
            }
        };
        if shape.members.len() > max_entries {
            self.reject("/metadata", format!("must have at most {max_entries} entries"));
        }
        let mut correlation_id = None;
        let mut seen = BTreeSet::new();
        for (name, value) in shape.members {
            let Some(name) = member_name(slice(text, name)) else {
                self.reject("/metadata", "has an entry whose name is not Unicode");
                continue;
            };
            if name == "correlation_id" || name == "reply_to" {
                let value = self.label(&name, slice(text, value));
                correlation_id = if name == "correlation_id" { value } else { correlation_id };
            }
            if !seen.insert(name.clone()) {
                self.reject(&format!("/metadata{}", json::pointer(&name)), "appears twice");
            }
        }
        correlation_id
    }

    /// `correlation_id` and `reply_to`: strings of 1 to 255 characters.
    fn label(&mut self, name: &str, value: &str) -> Option<Arc<str>> {
        match serde_json::from_str::<Option<String>>(value) {
            Ok(None) => None,
            Ok(Some(label)) if (1..=MAX_LABEL_CHARS).contains(&label.chars().count()) => Some(label.into()),
            _ => {
                self.reject(&format!("/metadata/{name}"), "must be a string of 1 to 255 characters");
                None
            }
        }
    }

    fn bounded_u8(&mut self, pointer: &str, value: Option<i64>, max: u8) -> Option<u8> {
        let number = u8::try_from(value?).ok().filter(|number| *number <= max);
        if number.is_none() {
            self.reject(pointer, format!("must be 0 to {max}"));
        }
        number
    }

    /// Reads a time that is given either as such or in seconds from when the message was written.
    fn timestamp(
        &mut self,
        at: (&'static str, Option<String>),
        seconds: (&'static str, Option<i64>),
        allowed: std::ops::RangeInclusive<u64>,
    ) -> Option<(Timestamp, &'static str)> {
        match (at, seconds) {
            ((at, Some(_)), (pointer, Some(_))) => {
                self.reject(pointer, format!("cannot be combined with {}", at.trim_start_matches('/')));
                None
            }
            ((pointer, Some(text)), _) => match text.parse::<Timestamp>() {
                Ok(time) => Some((time, pointer)),
                Err(error) => {
                    self.reject(pointer, error.to_string());
                    None
                }
            },
            (_, (pointer, Some(seconds))) => {
                let seconds = u64::try_from(seconds).ok().filter(|seconds| allowed.contains(seconds));
                if seconds.is_none() {
                    self.reject(pointer, format!("must be {} to {}", allowed.start(), allowed.end()));
                }
                seconds.map(|seconds| (self.written_at.plus(Duration::from_secs(seconds)), pointer))
            }
            _ => None,
        }
    }

    fn deliver_at(&mut self, at: Option<String>, delay: Option<i64>) -> Option<Timestamp> {
        let max = self.limits.max_delay;
        let (time, pointer) =
            self.timestamp(("/deliver_at", at), ("/delay_seconds", delay), 0..=max.as_secs())?;
        if time > self.now.plus(max) {
            self.reject(pointer, format!("must be at most {} days ahead", max.as_secs() / 86_400));
        }
        Some(time)
    }

    fn expires_at(
        &mut self,
        at: Option<String>,
        ttl: Option<i64>,
        deliver_at: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let (time, pointer) =
            self.timestamp(("/expires_at", at), ("/ttl_seconds", ttl), 1..=MAX_TTL.as_secs())?;
        if time <= self.now {
            self.expired = Some(FieldError::invalid(pointer, "is already in the past"));
        } else if deliver_at.is_some_and(|due| time <= due) {
            self.expired = Some(FieldError::invalid(pointer, "must be later than the scheduled delivery"));
        }
        Some(time)
    }

    fn key(&mut self, key: Option<&str>) {
        if key.is_some_and(|key| !IdempotencyKey::is_valid(key)) {
            self.reject("/idempotency_key", "must be 1 to 255 characters");
        }
    }

    fn hold(
        &mut self,
        transaction: Option<String>,
        check: Option<CheckInput>,
        after: Option<i64>,
    ) -> Option<HoldKind> {
        let Some(text) = transaction else { return self.check_back(check, after) };
        for (pointer, given) in [("/check", check.is_some()), ("/check_after_seconds", after.is_some())] {
            if given {
                self.reject(pointer, "cannot be combined with transaction_id: the transaction decides");
            }
        }
        let id = text.parse().ok();
        if id.is_none() {
            self.reject("/transaction_id", "must be the id of a transaction");
        }
        id.map(HoldKind::Transaction)
    }

    fn check_back(&mut self, check: Option<CheckInput>, after: Option<i64>) -> Option<HoldKind> {
        let seconds = after.unwrap_or(DEFAULT_CHECK_AFTER_S);
        let wait = u64::try_from(seconds).ok().filter(|_| (1..=MAX_CHECK_AFTER_S).contains(&seconds));
        if wait.is_none() {
            self.reject("/check_after_seconds", format!("must be 1 to {MAX_CHECK_AFTER_S}"));
        }
        let Some(CheckInput { path }) = check else {
            if after.is_some() && !self.has_error("/check") {
                self.reject("/check_after_seconds", "requires check");
            }
            return None;
        };
        if !is_path(&path) {
            self.reject("/check/path", "must start with '/' and be a plain path, without a query");
        }
        Some(HoldKind::Sender { path: path.into(), check_at: self.now.plus(Duration::from_secs(wait?)) })
    }
}
