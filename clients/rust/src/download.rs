//! Answers too large for memory: they are read in chunks as they arrive.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hub_types::error::chain;
use hyper::body::Incoming;
use url::Url;

use super::{Call, Client, Error, Problem};

/// Largest problem document that is read.
const MAX_PROBLEM_BYTES: usize = 1 << 20;

/// A long 2xx answer.
pub struct Download {
    url: Url,
    body: Incoming,
    chunk_timeout: Duration,
}

impl Client {
    /// Sends a read-only call to one node after another until one answers with 2xx. The client's timeout
    /// applies to each chunk, not to the whole call.
    ///
    /// # Errors
    /// No node answered with 2xx; see [`Error`].
    pub fn download(&self, call: Call) -> BoxFuture<'_, Result<Download, Error>> {
        Box::pin(async move {
            let mut refused = None;
            let mut unreached = "no address given".to_owned();
            for url in self.urls() {
                let request = self.request(&call, url, "").await?;
                let response = match tokio::time::timeout(self.timeout(), self.connector().request(request))
                    .await
                {
                    Ok(Ok(response)) => response,
                    Ok(Err(error)) => {
                        unreached = format!("{url}: {}", chain(&error));
                        continue;
                    }
                    Err(_) => {
                        unreached = format!("{url}: no answer within {:.1} s", self.timeout().as_secs_f64());
                        continue;
                    }
                };
                let (head, body) = response.into_parts();
                if head.status.is_success() {
                    return Ok(Download { url: url.clone(), body, chunk_timeout: self.timeout() });
                }
                let text =
                    tokio::time::timeout(self.timeout(), Limited::new(body, MAX_PROBLEM_BYTES).collect())
                        .await;
                let text = text.ok().and_then(Result::ok).map(|text| text.to_bytes()).unwrap_or_default();
                let problem = Box::new(Problem::parse(head.status.as_u16(), &text));
                if !problem.is_passing() {
                    return Err(Error::Refused(problem));
                }
                refused = Some(problem);
            }
            Err(refused
                .map_or(Error::Unreachable { last: unreached, tried: self.urls().len() }, Error::Refused))
        })
    }
}

impl Download {
    /// The next chunk; `None` after the last.
    ///
    /// # Errors
    /// The connection broke, or no data came for too long.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let broken = |reason: String| Error::Unreachable {
            last: format!("{}: {reason}", self.url),
            // Another node cannot continue the same download.
            tried: 0,
        };
        loop {
            let frame = match tokio::time::timeout(self.chunk_timeout, self.body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                Ok(Some(Err(error))) => return Err(broken(chain(&error))),
                Ok(None) => return Ok(None),
                Err(_) => {
                    return Err(broken(format!("no data for {:.1} s", self.chunk_timeout.as_secs_f64())));
                }
            };
            // Trailers are ignored.
            if let Ok(bytes) = frame.into_data() {
                return Ok(Some(bytes));
            }
        }
    }
}
