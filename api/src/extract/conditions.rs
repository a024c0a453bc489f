//! Conditions on what a caller has seen (RFC 9110, section 13): `If-Match` and `If-None-Match`, with the
//! numbers that `ETag` shows.

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName};
use hub_core::error::code;

use crate::problem::Problem;

/// The condition that anything meets.
const ANY: &str = "*";

/// What `If-Match` asks of the resource that is changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IfMatch {
    /// `*`: it must exist.
    Any,
    /// It must be at one of these revisions. There is at least one.
    OneOf(Vec<u64>),
}

impl IfMatch {
    /// Picks the revision to send with the change, for a resource that is at `current` as far as this node
    /// knows. If that is not one of the expected ones, it is the newest of those: this node may lag, and the
    /// state machine refuses a wrong one.
    pub(crate) fn pick(&self, current: Option<u64>) -> Option<u64> {
        match self {
            Self::Any => None,
            Self::OneOf(these) => {
                current.filter(|current| these.contains(current)).or_else(|| these.iter().max().copied())
            }
        }
    }
}

/// `If-Match`: `*`, or revisions as `"5"` or `5`.
pub(crate) fn if_match(headers: &HeaderMap) -> Result<Option<IfMatch>, Problem> {
    if !headers.contains_key(IF_MATCH) {
        return Ok(None);
    }
    let tags: Vec<&str> = entity_tags(headers, &IF_MATCH).collect();
    if tags == [ANY] {
        return Ok(Some(IfMatch::Any));
    }
    match tags.iter().map(|tag| unquoted(tag).parse()).collect::<Result<Vec<u64>, _>>() {
        Ok(numbers) if !numbers.is_empty() => Ok(Some(IfMatch::OneOf(numbers))),
        _ => Err(Problem::new(
            code::BAD_REQUEST,
            "`If-Match` must be `*` or numbers, as the `ETag` of what is changed shows them",
        )),
    }
}

/// `If-None-Match` of a change: whether it is `*`, so that nothing that exists is changed.
pub(crate) fn if_none_match_any(headers: &HeaderMap) -> Result<bool, Problem> {
    let mut tags = entity_tags(headers, &IF_NONE_MATCH);
    match (tags.next(), tags.next()) {
        (None, _) => Ok(false),
        (Some(ANY), None) => Ok(true),
        _ => Err(Problem::new(code::NOT_BUILT, "a change takes only `*` as `If-None-Match`")),
    }
}

/// Whether a caller with this `If-None-Match` already has the version that `tag` names.
pub(crate) fn has_current_etag(headers: &HeaderMap, tag: &str) -> bool {
    let text = |tag| unquoted(str::strip_prefix(tag, "W/").unwrap_or(tag));
    entity_tags(headers, &IF_NONE_MATCH).any(|seen| seen == ANY || text(seen) == text(tag))
}

/// Refuses conditions where they have no effect. `If-Match: *` never has one, because only existing things
/// can be changed.
pub(crate) fn reject_preconditions(headers: &HeaderMap) -> Result<(), Problem> {
    match if_match(headers)? {
        None | Some(IfMatch::Any) => Ok(()),
        Some(IfMatch::OneOf(_)) => Err(Problem::new(
            code::NOT_BUILT,
            "`If-Match` is supported only where services and circuit breakers are changed, and transactions \
             prepared and committed",
        )),
    }
}

fn unquoted(tag: &str) -> &str {
    tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(tag)
}

/// The tags of a header, which may be given more than once. The hub's own have no comma.
fn entity_tags<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().map(|value| value.to_str().unwrap_or("?"));
    values.flat_map(|text| text.split(',')).map(str::trim).filter(|tag| !tag.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: HeaderName, values: &[&str]) -> HeaderMap {
        values.iter().map(|value| (name.clone(), value.parse().unwrap())).collect()
    }

    #[test]
    fn revisions() {
        let read = |values: &[&str]| if_match(&headers(IF_MATCH, values));
        assert_eq!(read(&[]).unwrap(), None);
        assert_eq!(read(&["*"]).unwrap(), Some(IfMatch::Any));
        for (values, numbers) in
            [(&["\"12\""][..], vec![12]), (&["12"], vec![12]), (&["\"1\", \"2\"", "3"], vec![1, 2, 3])]
        {
            assert_eq!(read(values).unwrap(), Some(IfMatch::OneOf(numbers)));
        }
        for wrong in ["W/\"12\"", "\"a\"", "*, \"1\"", ""] {
            assert_eq!(read(&[wrong]).unwrap_err().code(), code::BAD_REQUEST, "{wrong}");
        }
    }

    #[test]
    fn one_of_many_is_asked_for() {
        let these = IfMatch::OneOf(vec![7, 3]);
        assert_eq!([Some(3), Some(5), None].map(|current| these.pick(current)), [Some(3), Some(7), Some(7)]);
        assert_eq!(IfMatch::Any.pick(Some(3)), None);
    }

    #[test]
    fn what_was_seen() {
        let seen = |values: &[&str]| has_current_etag(&headers(IF_NONE_MATCH, values), "\"7\"");
        assert!(
            seen(&["\"7\""])
                && seen(&["\"6\", W/\"7\""])
                && seen(&["*"])
                && seen(&["7"])
                && seen(&["\"6\"", "\"7\""])
        );
        assert!(!seen(&[]) && !seen(&["\"77\""]));
    }
}
