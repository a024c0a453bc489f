//! A 2xx answer of a node.

use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{HeaderMap, StatusCode};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::Error;

/// A 2xx answer of a node.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status: always 2xx.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

impl Answer {
    /// The body as a JSON value; `null` if it is empty.
    ///
    /// # Errors
    /// When the body is not JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let body: &[u8] = if self.body.is_empty() { b"null" } else { &self.body };
        serde_json::from_slice(body).map_err(|source| Error::Answer { source })
    }

    /// The answer itself, unless it is a web page. No call of the hub has one as its answer, so another
    /// program sent it.
    pub(super) fn reject_html(self) -> Result<Self, Error> {
        if self.header(CONTENT_TYPE.as_str()).is_some_and(|kind| kind.starts_with("text/html")) {
            self.json::<IgnoredAny>()?;
        }
        Ok(self)
    }

    /// A header as text, if it is there and readable.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }
}
