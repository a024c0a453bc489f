//! What a request says besides its body: the parameters of its query, ids in its path, and its idempotency
//! key.

use std::str::FromStr;

use aws_lc_rs::digest;
use axum::extract::{FromRequestParts, Query};
use axum::http::Uri;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method};
use hub_core::error::{FieldError, code};
use hub_core::id::{RequestId, ServiceName};
use hub_core::message::{Fingerprint, IdempotencyKey};
use hub_core::port::{Consistency, IdSource};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use uuid::Uuid;

use super::Caller;
use crate::problem::Problem;

/// Maximum number of parameters in a query.
const MAX_PARAMETERS: usize = 32;

/// The parameters that have not been taken yet, and the errors in those that have.
#[derive(Debug, Default)]
pub(crate) struct Params {
    pairs: Vec<(String, String)>,
    invalid: Vec<String>,
}

impl<S: Sync> FromRequestParts<S> for Params {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::from_uri(&parts.uri)
    }
}

impl Params {
    pub(crate) fn from_uri(uri: &Uri) -> Result<Self, Problem> {
        if uri.query().is_none_or(str::is_empty) {
            return Ok(Self::default());
        }
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|error| Problem::new(code::BAD_REQUEST, format!("the query cannot be read: {error}")))?;
        if pairs.len() > MAX_PARAMETERS {
            let detail = format!("the query has more than {MAX_PARAMETERS} parameters");
            return Err(Problem::new(code::BAD_REQUEST, detail));
        }
        Ok(Self { pairs, invalid: Vec::new() })
    }

    /// Takes a parameter; an empty one counts as absent.
    pub(crate) fn text(&mut self, name: &str) -> Option<String> {
        let at = self.pairs.iter().position(|(key, _)| key == name)?;
        let (_, value) = self.pairs.swap_remove(at);
        if self.pairs.iter().any(|(key, _)| key == name) {
            self.pairs.retain(|(key, _)| key != name);
            self.invalid.push(format!("`{name}` is given more than once"));
        }
        Some(value).filter(|value| !value.is_empty())
    }

    /// Takes a parameter of type `T`; `what` describes it in errors.
    pub(crate) fn parsed<T: FromStr>(&mut self, name: &str, what: &str) -> Option<T> {
        let text = self.text(name)?;
        let value = text.parse().ok();
        if value.is_none() {
            self.invalid.push(format!("`{name}` must be {what}"));
        }
        value
    }

    /// Takes a time.
    pub(crate) fn time(&mut self, name: &str) -> Option<Timestamp> {
        let text = self.text(name)?;
        let time = text.parse::<Timestamp>();
        if let Err(error) = time {
            // In a query, a plus sign stands for a space.
            let has_lost_plus = text
                .rsplit_once(' ')
                .is_some_and(|(local, offset)| format!("{local}+{offset}").parse::<Timestamp>().is_ok());
            let cause = if has_lost_plus { "has a +: write it as %2B".to_owned() } else { error.to_string() };
            self.invalid.push(format!("`{name}` {cause}"));
        }
        time.ok()
    }

    /// Takes a number within bounds.
    pub(crate) fn number(&mut self, name: &str, min: u32, max: u32) -> Option<u32> {
        let text = self.text(name)?;
        let value = text.parse().ok().filter(|number| (min..=max).contains(number));
        if value.is_none() {
            self.invalid.push(format!("`{name}` must be a whole number from {min} to {max}"));
        }
        value
    }

    /// Takes a flag: `true`, `false`, or the bare name.
    pub(crate) fn flag(&mut self, name: &str) -> bool {
        self.optional_flag(name).unwrap_or(false)
    }

    /// Like [`Self::flag`]; `None` if it is absent.
    pub(crate) fn optional_flag(&mut self, name: &str) -> Option<bool> {
        let at = self.pairs.iter().position(|(key, _)| key == name)?;
        if self.pairs.get(at).is_some_and(|(_, value)| value.is_empty()) {
            self.pairs.swap_remove(at);
            return Some(true);
        }
        self.parsed(name, "true or false")
    }

    /// Takes `consistency`.
    pub(crate) fn consistency(&mut self) -> Consistency {
        match self.text("consistency").as_deref() {
            None | Some("linearizable") => Consistency::Linearizable,
            Some("stale") => Consistency::Stale,
            Some(_) => {
                self.invalid.push("`consistency` must be `stale` or `linearizable`".to_owned());
                Consistency::Linearizable
            }
        }
    }

    /// Reports a parameter whose value is wrong.
    pub(crate) fn invalid(&mut self, detail: impl Into<String>) {
        self.invalid.push(detail.into());
    }

    /// Fails if a parameter was wrong, or was not taken.
    pub(crate) fn finish(mut self) -> Result<(), Problem> {
        for (name, _) in &self.pairs {
            self.invalid.push(format!("`{name}` is not a known parameter"));
        }
        if self.invalid.is_empty() {
            return Ok(());
        }
        Err(Problem::new(code::BAD_REQUEST, format!("in the query: {}", self.invalid.join("; "))))
    }
}

/// The valid words of a parameter or a field, for its error.
pub(crate) fn one_of<const COUNT: usize>(words: [&str; COUNT]) -> String {
    format!("one of {}", words.join(", "))
}

/// The problem for a wrong path parameter.
pub(crate) fn bad_path(detail: impl Into<String>) -> Problem {
    Problem::new(code::BAD_REQUEST, detail.into())
}

/// The problem for one wrong field.
pub(crate) fn bad_field(pointer: &str, detail: impl Into<String>) -> Problem {
    Problem::fields(vec![FieldError::invalid(pointer, detail)])
}

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// `Idempotency-Key`: a structured-field string in quotes, or the bare text.
pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let bad = |detail: &'static str| Problem::new(code::BAD_REQUEST, detail);
    if values.next().is_some() {
        return Err(bad("`Idempotency-Key` is given more than once"));
    }
    let text = value.to_str().map_err(|_| bad("`Idempotency-Key` must be visible ASCII"))?.trim();
    let key = match text.strip_prefix('"') {
        Some(rest) => unquote(rest).ok_or_else(|| bad("`Idempotency-Key` has a quote that does not fit"))?,
        None => text.to_owned(),
    };
    if !IdempotencyKey::is_valid(&key) {
        return Err(bad("`Idempotency-Key` must have 1 to 255 characters"));
    }
    Ok(Some(key))
}

fn unquote(rest: &str) -> Option<String> {
    let inner = rest.strip_suffix('"')?;
    let mut key = String::with_capacity(inner.len());
    let mut chars = inner.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => key.push(chars.next().filter(|next| matches!(next, '"' | '\\'))?),
            '"' => return None,
            plain => key.push(plain),
        }
    }
    Some(key)
}

/// The id of a control write: the same for every repeat with the same key, otherwise a new one.
pub(crate) fn request_id(
    headers: &HeaderMap,
    caller: &Caller,
    method: &Method,
    path: &str,
    ids: &dyn IdSource,
) -> Result<RequestId, Problem> {
    let Some(key) = idempotency_key(headers)? else { return Ok(ids.request_id()) };
    let mut context = digest::Context::new(&digest::SHA256);
    for part in [caller.0.subject.as_str(), method.as_str(), path, key.as_str()] {
        context.update(&(part.len() as u64).to_le_bytes());
        context.update(part.as_bytes());
    }
    Ok(RequestId(uuid::Builder::from_custom_bytes(first_16(context.finish().as_ref())).into_uuid()))
}

/// The fingerprint of a request body: the start of its SHA-256.
pub(crate) fn fingerprint(body: &[u8]) -> Fingerprint {
    Fingerprint(first_16(digest::digest(&digest::SHA256, body).as_ref()))
}

fn first_16(bytes: &[u8]) -> [u8; 16] {
    let mut out = [0; 16];
    out.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
    out
}

/// A service named in a path. No service has an invalid name.
pub(crate) fn service_name(text: &str) -> Result<ServiceName, Problem> {
    text.parse().map_err(|_| Problem::new(code::NO_SERVICE, "no service can have this name"))
}

/// A transaction's id in a path.
pub(crate) fn transaction_id(text: &str) -> Result<TransactionId, Problem> {
    text.parse().map_err(|_| super::params::bad_path("a transaction's id is a UUID"))
}

/// A message's id in a path.
pub(crate) fn message_id(text: &str) -> Result<hub_core::id::MessageId, Problem> {
    Uuid::parse_str(text)
        .map(hub_core::id::MessageId)
        .map_err(|_| super::params::bad_path("a message's id is a UUID"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(value: &str) -> Result<Option<String>, Problem> {
        let mut headers = HeaderMap::new();
        headers.insert(IDEMPOTENCY_KEY, value.parse().unwrap());
        idempotency_key(&headers)
    }

    #[test]
    fn keys_with_and_without_quotes() {
        assert_eq!(key("abc").unwrap().unwrap(), "abc");
        assert_eq!(key(r#""abc""#).unwrap().unwrap(), "abc");
        assert_eq!(key(r#""a\"b\\c""#).unwrap().unwrap(), r#"a"b\c"#);
        for bad in ["", r#"""#, r#""a"#, r#""a"b""#, r#""a\b""#, &"x".repeat(256)] {
            assert_eq!(key(bad).unwrap_err().code(), code::BAD_REQUEST, "{bad}");
        }
        assert_eq!(idempotency_key(&HeaderMap::new()).unwrap(), None);
    }

    #[test]
    fn a_time_in_a_query_is_refused_with_its_cause() {
        let read = |value: &str| {
            let mut params = Params::from_uri(&format!("/?after={value}").parse().unwrap()).unwrap();
            params.time("after").ok_or_else(|| params.invalid.concat())
        };

        assert_eq!(read("2026-11-23T09:00:00%2B01:00"), Ok("2026-11-23T08:00:00Z".parse().unwrap()));
        assert!(read("2026-11-23T09:00:00+01:00").unwrap_err().ends_with("write it as %2B"));
        assert!(read("2026-11-23T09:00:00").unwrap_err().starts_with("`after` has no time zone"));
    }
}
