//! Reading JSON bodies: parsed once, errors reported by their pointers, embedded values kept as text.

mod merge_patch;
mod shape;

pub use merge_patch::merge_patch;
use shape::first_items;
pub use shape::{Fields, Shape, shape_of};

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use hub_core::error::{FieldError, code};
use hub_core::json::{parse_integer, pointer};
use hub_core::parse::quotes_hint;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use serde_path_to_error::Segment;

use self::shape::{MAX_FIELDS, as_str, is_null, type_name};
use crate::problem::Problem;

/// The body as text.
///
/// # Errors
/// `NOT_JSON` if it is not UTF-8 or empty.
pub fn text(bytes: &[u8]) -> Result<&str, Problem> {
    match std::str::from_utf8(bytes) {
        Ok("") => Err(Problem::new(code::NOT_JSON, "the body is empty")),
        Ok(text) => Ok(text.strip_prefix('\u{feff}').unwrap_or(text)),
        Err(error) => Err(Problem::new(
            code::NOT_JSON,
            format!("the body is not UTF-8: invalid byte at offset {}", error.valid_up_to()),
        )),
    }
}

/// Starts to read a body that should be an object. Errors in its fields are added to `errors`.
fn read_object<'a, 'e>(
    body: &'a [u8],
    errors: &'e mut Vec<FieldError>,
) -> Result<Reader<'a, 'static, 'e>, Problem> {
    let shape: Shape<'a> = serde_json::from_str(text(body)?).map_err(|error| malformed(&error))?;
    Ok(Reader::new(shape, &Path::Root, errors))
}

/// Reads a body that should be an object with `read`. Returns the result, and the errors in all fields.
///
/// # Errors
/// `NOT_JSON` if the body is not JSON.
pub fn read_fields<'a, T>(
    body: &'a [u8],
    read: impl FnOnce(&mut Reader<'a, '_, '_>) -> T,
) -> Result<(T, Vec<FieldError>), Problem> {
    let mut errors = Vec::new();
    let value = read_object(body, &mut errors)?.read(read);
    Ok((value, errors))
}

/// The same, for a body that must have no errors.
///
/// # Errors
/// `NOT_JSON` if the body is not JSON; otherwise the errors in its fields.
pub fn read_valid<'a, T>(
    body: &'a [u8],
    read: impl FnOnce(&mut Reader<'a, '_, '_>) -> T,
) -> Result<T, Problem> {
    let (value, errors) = read_fields(body, read)?;
    if errors.is_empty() { Ok(value) } else { Err(Problem::fields(errors)) }
}

/// Reads a body into a type with a derived `Deserialize`.
///
/// # Errors
/// `NOT_JSON` if the body is not JSON; otherwise the first field that does not fit.
pub fn deserialize<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    // Serde would also take an array for a struct.
    let mut errors = Vec::new();
    read_object(body, &mut errors)?;
    if !errors.is_empty() {
        return Err(Problem::fields(errors));
    }

    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(text(body)?)).map_err(|error| {
        let segments = error.path().iter().map(|segment| match segment {
            Segment::Seq { index } => format!("/{index}"),
            other => pointer(&other.to_string()),
        });
        Problem::fields(vec![field_error(segments.collect(), error.inner())])
    })
}

/// Serde reports a missing field at the object that lacks it, and names it only in its message.
fn field_error(path: String, error: &serde_json::Error) -> FieldError {
    let message = error.to_string();
    match message.strip_prefix("missing field `").and_then(|rest| rest.split_once('`')) {
        Some((name, _)) => FieldError::invalid(path + &pointer(name), "is required"),
        None => FieldError::invalid(path, message),
    }
}

/// JSON text from the control state, to be shown as it is. It was checked before it was stored.
///
/// # Errors
/// `INTERNAL` if it is not JSON.
pub fn stored(text: &str) -> Result<&RawValue, Problem> {
    serde_json::from_str(text)
        .map_err(|error| Problem::internal().with_cause(format!("a stored text is not JSON: {error}")))
}

/// A copy of such a text, if there is one and the caller may see it.
pub(crate) fn stored_if(is_shown: bool, text: Option<&str>) -> Result<Option<Box<RawValue>>, Problem> {
    text.filter(|_| is_shown).map(|text| stored(text).map(ToOwned::to_owned)).transpose()
}

/// A parse error as a problem, with line and column.
#[must_use]
pub fn malformed(error: &serde_json::Error) -> Problem {
    Problem::new(code::NOT_JSON, format!("the body is not well-formed JSON: {error}"))
}

/// The path to a value in a JSON document, as a chain up to its root.
#[derive(Clone, Copy, Debug)]
pub enum Path<'a> {
    /// The document itself.
    Root,
    /// A field of an object.
    Key(&'a Path<'a>, &'a str),
    /// An item of an array.
    Index(&'a Path<'a>, usize),
}

impl Path<'_> {
    /// As a JSON pointer (RFC 6901).
    #[must_use]
    pub fn pointer(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    /// The pointer to the field `key` of this value.
    #[must_use]
    pub fn pointer_to(&self, key: &str) -> String {
        Path::Key(self, key).pointer()
    }

    fn write(&self, out: &mut String) {
        match self {
            Self::Root => {}
            Self::Key(parent, key) => {
                parent.write(out);
                out.push_str(&pointer(key));
            }
            Self::Index(parent, index) => {
                parent.write(out);
                out.push('/');
                out.push_str(&index.to_string());
            }
        }
    }
}

/// An object that is being read. Fields not taken before [`Self::finish`] are unknown.
#[derive(Debug)]
pub struct Reader<'a, 'p, 'e> {
    fields: Fields<'a>,
    path: &'p Path<'p>,
    errors: &'e mut Vec<FieldError>,
    /// Whether the value is not an object. Its fields are then not reported as missing.
    not_an_object: bool,
}

impl<'a, 'p, 'e> Reader<'a, 'p, 'e> {
    /// Starts to read what should be an object; reports it if it is not, and then finds no fields.
    pub fn new(shape: Shape<'a>, path: &'p Path<'p>, errors: &'e mut Vec<FieldError>) -> Self {
        let not_an_object = !matches!(shape, Shape::Object(_));
        let fields = match shape {
            Shape::Object(mut fields) => {
                report_duplicates(&mut fields, path, errors);
                fields
            }
            Shape::TooManyFields => {
                FieldError::invalid(path.pointer(), format!("has more than {MAX_FIELDS} fields"))
                    .add_to(errors);
                Vec::new()
            }
            Shape::Other(found) => {
                FieldError::invalid(path.pointer(), format!("must be an object, not {found}")).add_to(errors);
                Vec::new()
            }
        };
        Self { fields, path, errors, not_an_object }
    }

    /// Takes the fields with `read`, and reports those that it leaves.
    pub fn read<T>(mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let value = read(&mut self);
        self.finish();
        value
    }

    /// Takes a value as text; null counts as a value.
    pub fn raw(&mut self, name: &str) -> Option<&'a RawValue> {
        let at = self.fields.iter().position(|(key, _)| key == name)?;
        Some(self.fields.swap_remove(at).1)
    }

    /// Takes a value as text; null counts as absent.
    pub fn value(&mut self, name: &str) -> Option<&'a RawValue> {
        self.raw(name).filter(|value| !is_null(value))
    }

    /// Takes a string.
    pub fn text(&mut self, name: &str) -> Option<Cow<'a, str>> {
        let value = self.value(name)?;
        let text = as_str(value);
        if text.is_none() {
            self.wrong_type::<String>(name, "a string", value);
        }
        text
    }

    /// Takes a copy of a string.
    pub fn string(&mut self, name: &str) -> Option<String> {
        self.text(name).map(Cow::into_owned)
    }

    /// Takes a string that must be there.
    pub fn required_text(&mut self, name: &str) -> Option<Cow<'a, str>> {
        self.required(name, Self::text)
    }

    /// Takes a field with `take`, and reports it if it is missing.
    pub fn required<T>(&mut self, name: &str, take: impl FnOnce(&mut Self, &str) -> Option<T>) -> Option<T> {
        let before = self.errors.len();
        let value = take(self, name);
        if value.is_none() && self.errors.len() == before && !self.not_an_object {
            self.invalid(name, "is required");
        }
        value
    }

    /// Takes a string that is a `T`.
    pub fn parsed<T: FromStr<Err: Display>>(&mut self, name: &str) -> Option<T> {
        self.text(name)?.parse().map_err(|error: T::Err| self.invalid(name, error.to_string())).ok()
    }

    /// Takes a string that is the word for one of `values`.
    pub fn choice<T: Copy>(&mut self, name: &str, values: &[T], word: fn(T) -> &'static str) -> Option<T> {
        let text = self.text(name)?;
        let found = values.iter().copied().find(|value| word(*value) == text);
        if found.is_none() {
            let words: Vec<_> = values.iter().copied().map(word).collect();
            self.invalid(name, format!("must be {}", words.join(" or ")));
        }
        found
    }

    /// Takes all fields that are left, which must be strings, in their order.
    pub fn take_pairs(&mut self) -> Vec<(String, String)> {
        let mut pairs = Vec::with_capacity(self.fields.len());
        for (key, value) in std::mem::take(&mut self.fields) {
            match as_str(value) {
                Some(text) => pairs.push((key.into_owned(), text.into_owned())),
                None => self.wrong_type::<String>(&key, "a string", value),
            }
        }
        pairs
    }

    /// Takes the fields that are null, and returns their names.
    pub fn take_nulls(&mut self) -> Vec<String> {
        self.fields.extract_if(.., |(_, value)| is_null(value)).map(|(name, _)| name.into_owned()).collect()
    }

    /// The names of the fields that are null, here and as `OUTER.INNER` one level below. Takes none.
    #[must_use]
    pub fn nulls(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (outer, value) in &self.fields {
            if is_null(value) {
                names.push(outer.to_string());
            } else if let Shape::Object(fields) = shape_of(value) {
                let nulls = fields.iter().filter(|(_, value)| is_null(value));
                names.extend(nulls.map(|(inner, _)| format!("{outer}.{inner}")));
            }
        }
        names
    }

    /// Takes an object whose values are arrays of at most `max` strings.
    pub fn text_lists(&mut self, name: &str, max: usize) -> Option<BTreeMap<String, Vec<String>>> {
        self.object(name, |inner| {
            let names: Vec<_> = inner.fields.iter().map(|(name, _)| name.clone()).collect();
            names
                .into_iter()
                .map(|name| {
                    let texts = inner.texts(&name, max).unwrap_or_default();
                    (name.into_owned(), texts)
                })
                .collect()
        })
    }

    /// Takes a value of a type that serde reads; `what` describes it in errors.
    pub fn typed<T: DeserializeOwned>(&mut self, name: &str, what: &str) -> Option<T> {
        let value = self.value(name)?;
        let parsed = serde_json::from_str(value.get()).ok();
        if parsed.is_none() {
            self.wrong_type::<T>(name, what, value);
        }
        parsed
    }

    /// Takes a whole number of `min` to `max`.
    pub fn number<T: TryFrom<u64> + PartialOrd + Display>(
        &mut self,
        name: &str,
        min: T,
        max: T,
    ) -> Option<T> {
        let value = self.value(name)?;
        let number = parse_integer(value.get()).and_then(|number| u64::try_from(number).ok());

        match number.and_then(|number| T::try_from(number).ok()) {
            Some(number) if min <= number && number <= max => Some(number),
            _ => {
                let hint = quotes_hint::<u64>(value.get());
                self.invalid(name, format!("must be a whole number from {min} to {max}{hint}"));
                None
            }
        }
    }

    /// Takes a whole number of `min` to `max` that must be there.
    pub fn required_number(&mut self, name: &str, min: u32, max: u32) -> Option<u32> {
        self.required(name, |reader, name| reader.number(name, min, max))
    }

    /// Takes an object and reads it with `read`. Reports the fields that `read` leaves.
    pub fn object<T>(&mut self, name: &str, read: impl FnOnce(&mut Reader<'a, '_, '_>) -> T) -> Option<T> {
        let value = self.value(name)?;
        let path = Path::Key(self.path, name);
        Some(Reader::new(shape_of(value), &path, self.errors).read(read))
    }

    /// Takes an array of at most `max` items and reads each with `read`.
    pub fn array<T>(
        &mut self,
        name: &str,
        max: usize,
        mut read: impl FnMut(&'a RawValue, &Path<'_>, &mut Vec<FieldError>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let value = self.value(name)?;
        let Ok((items, count)) = first_items(value.get(), max) else {
            self.wrong_type::<Vec<IgnoredAny>>(name, "an array", value);
            return None;
        };
        if count > max {
            self.invalid(name, format!("must have at most {max} items, not {count}"));
            return None;
        }
        let path = Path::Key(self.path, name);
        let read_one = |(index, item)| read(item, &Path::Index(&path, index), self.errors);
        Some(items.into_iter().enumerate().filter_map(read_one).collect())
    }

    /// Takes an array of strings.
    pub fn texts(&mut self, name: &str, max: usize) -> Option<Vec<String>> {
        self.array(name, max, |item, path, errors| {
            let text = as_str(item);
            if text.is_none() {
                FieldError::invalid(path.pointer(), type_mismatch::<String>("a string", item)).add_to(errors);
            }
            text.map(Cow::into_owned)
        })
    }

    /// Reports `name` as wrong.
    pub fn invalid(&mut self, name: &str, detail: impl Into<String>) {
        FieldError::invalid(self.path.pointer_to(name), detail).add_to(self.errors);
    }

    /// Reports `name` as too large.
    pub fn too_large(&mut self, name: &str, detail: impl Into<String>) {
        FieldError::too_large(self.path.pointer_to(name), detail).add_to(self.errors);
    }

    /// Reports a value of `name` that belongs to a later version.
    pub fn unsupported_value(&mut self, name: &str) {
        FieldError::unsupported(self.path.pointer_to(name)).add_to(self.errors);
    }

    /// Whether every field was taken.
    #[must_use]
    pub const fn is_exhausted(&self) -> bool {
        self.fields.is_empty()
    }

    /// Whether the object has this field, even as `null`, and it has not been read yet.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|(key, _)| key == name)
    }

    /// Whether nothing has been reported so far.
    #[must_use]
    pub fn has_no_errors(&self) -> bool {
        self.errors.is_empty()
    }

    /// Reports every field that was not taken.
    pub fn finish(self) {
        let remaining = FieldError::MAX_LISTED.saturating_sub(self.errors.len());
        for (name, _) in self.fields.iter().take(remaining) {
            self.errors.push(FieldError::invalid(self.path.pointer_to(name), "is not a known field"));
        }
    }

    fn wrong_type<T: DeserializeOwned>(&mut self, name: &str, what: &str, value: &RawValue) {
        self.invalid(name, type_mismatch::<T>(what, value));
    }
}

fn type_mismatch<T: DeserializeOwned>(what: &str, value: &RawValue) -> String {
    let found = type_name(value);
    if found == what {
        format!("is not {what} that can be read")
    } else {
        format!("must be {what}, not {found}{}", quotes_hint::<T>(value.get()))
    }
}

fn report_duplicates(fields: &mut Fields<'_>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut at = 1;
    while at < fields.len() {
        let (before, rest) = fields.split_at(at);
        let is_duplicate =
            rest.first().is_some_and(|(key, _)| before.iter().any(|(earlier, _)| earlier == key));
        if is_duplicate {
            let (key, _) = fields.remove(at);
            FieldError::invalid(path.pointer_to(&key), "is given more than once").add_to(errors);
        } else {
            at += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointers_are_escaped() {
        let messages = Path::Key(&Path::Root, "messages");
        let third = Path::Index(&messages, 2);
        assert_eq!(third.pointer_to("a/b~c"), "/messages/2/a~1b~0c");
        assert_eq!(Path::Root.pointer(), "");
    }

    fn read(text: &str) -> (Option<String>, Option<u64>, Vec<String>) {
        let mut errors = Vec::new();
        let mut reader = Reader::new(serde_json::from_str(text).unwrap(), &Path::Root, &mut errors);
        let name = reader.string("name");
        let size = reader.number("size", 1, 10);
        if reader.value("mode").is_some() {
            reader.unsupported_value("mode");
        }
        reader.object("inner", |inner| inner.text("a"));
        reader.finish();
        (name, size, errors.into_iter().map(|error| format!("{} {}", error.pointer, error.detail)).collect())
    }

    #[test]
    fn every_error_is_reported() {
        let (name, size, errors) =
            read(r#"{"name":7,"size":11,"mode":"x","inner":{"a":"1","b":2},"name":"again","un/known":1}"#);
        assert_eq!((name, size), (None, None));
        assert_eq!(
            errors,
            [
                "/name is given more than once",
                "/name must be a string, not a number: put it in quotes",
                "/size must be a whole number from 1 to 10",
                "/mode is not supported by this version",
                "/inner/b is not a known field",
                "/un~1known is not a known field",
            ]
        );
    }

    #[test]
    fn a_number_in_quotes_is_told_to_lose_them() {
        assert_eq!(
            read(r#"{"size":"3"}"#).2,
            ["/size must be a whole number from 1 to 10: remove the quotes"]
        );
    }

    #[test]
    fn a_derived_body_points_to_the_field_that_is_missing() {
        let problem = deserialize::<hub_types::saga::SagaExpireInput>(b"{}").unwrap_err();
        let errors = problem.into_fields("").unwrap();
        assert_eq!(errors, [FieldError::invalid("/step", "is required")]);
    }

    #[test]
    fn null_is_absent() {
        assert_eq!(read(r#"{"name":null,"size":null,"mode":null}"#), (None, None, vec![]));
        assert_eq!(read(r#"{"name":"x","size":3}"#), (Some("x".to_owned()), Some(3), vec![]));
    }

    #[test]
    fn what_is_no_object_is_said_once() {
        assert_eq!(read("[1]").2, [" must be an object, not an array"]);
    }

    #[test]
    fn only_the_first_errors_are_collected() {
        let fields: Vec<String> = (0..100).map(|at| format!(r#""f{at}":1"#)).collect();
        let item = format!("{{{}}}", fields.join(","));
        let body = format!(r#"{{"items":[{}]}}"#, [item.as_str(); 50].join(","));
        let read = |reader: &mut Reader<'_, '_, '_>| {
            reader.array("items", 50, |item, path, errors| {
                Reader::new(shape_of(item), path, errors).finish();
                Some(())
            })
        };
        let (_, errors) = read_fields(body.as_bytes(), read).unwrap();
        assert_eq!(errors.len(), FieldError::MAX_LISTED);
        assert_eq!(errors[0].pointer, "/items/0/f0");
    }
}
