//! One request to one node.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hub_types::error::chain;
use hyper::header::RETRY_AFTER;
use hyper::{HeaderMap, Request};
use url::Url;

use super::options::Connector;
use super::{Answer, Problem};

/// Largest answer that is read, in bytes. A page of 500 large messages fits.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The result of a call to one node.
#[derive(Clone, Debug)]
pub(super) enum NodeOutcome {
    Done(Answer),
    Problem(Box<Problem>),
    /// Nothing was sent.
    NotSent(String),
    /// The request was sent, but no answer came.
    Lost(String),
}

impl NodeOutcome {
    pub(super) fn late(url: &Url, timeout: Duration) -> Self {
        Self::Lost(format!("{url}: no answer within {:.1} s", timeout.as_secs_f64()))
    }
}

/// Sends the request to the node at `url`, and reads its answer.
pub(super) async fn exchange(
    connector: &Connector,
    url: &Url,
    request: Request<Full<Bytes>>,
    timeout: Duration,
) -> NodeOutcome {
    let exchange = async {
        let response = match connector.request(request).await {
            Ok(response) => response,
            Err(error) if error.is_connect() => {
                return NodeOutcome::NotSent(format!("{url}: {}", chain(&error)));
            }
            Err(error) => return NodeOutcome::Lost(format!("{url}: {}", chain(&error))),
        };
        let (head, body) = response.into_parts();
        let body = match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) => return NodeOutcome::Lost(format!("{url}: {}", chain(&*error))),
        };
        if head.status.is_success() {
            NodeOutcome::Done(Answer { status: head.status, headers: head.headers, body })
        } else {
            let problem = Problem::parse(head.status.as_u16(), &body);
            let retry_after_ms = problem.retry_after_ms.or_else(|| retry_after_ms(&head.headers));
            NodeOutcome::Problem(Box::new(Problem { retry_after_ms, ..problem }))
        }
    };
    tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|_| NodeOutcome::late(url, timeout))
}

/// `Retry-After` in milliseconds, as a proxy sends it. The hub also writes the wait into the problem.
fn retry_after_ms(headers: &HeaderMap) -> Option<u64> {
    let seconds: u64 = headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(seconds.saturating_mul(1_000))
}
