//! The request that several sends share, and what its answer means for each. No I/O.

use bytes::Bytes;
use http_body_util::Full;
use hub_types::message::MessageContext;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Request, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;
use url::Url;

use super::exchange::NodeOutcome;
use super::{Answer, Problem};

/// A larger message gains nothing from sharing a request, and would delay its neighbours.
const MAX_MESSAGE_BYTES: usize = 128 << 10;

/// A send as a part of a merged request.
#[derive(Debug)]
pub(super) struct Part {
    message: Bytes,
    context: Vec<u8>,
}

impl Part {
    /// `None` if the send must go alone: it is large, or has a header that a context cannot carry.
    pub(super) fn new(message: &Bytes, key: &str, headers: &HeaderMap) -> Option<Self> {
        let text = |name| headers.get(name)?.to_str().ok().map(str::to_owned);
        let (traceparent, tracestate) = (text("traceparent"), text("tracestate"));
        let carried = usize::from(traceparent.is_some()) + usize::from(tracestate.is_some());
        if message.len() > MAX_MESSAGE_BYTES || headers.len() > carried {
            return None;
        }

        let idempotency_key = Some(key.to_owned());
        let context =
            MessageContext { idempotency_key, traceparent, tracestate, ..MessageContext::default() };
        Some(Self { message: message.clone(), context: serde_json::to_vec(&context).ok()? })
    }

    pub(super) const fn size(&self) -> usize {
        self.message.len() + self.context.len()
    }
}

pub(super) fn request(
    url: &Url,
    authorization: Option<&HeaderValue>,
    parts: &[Part],
) -> hyper::http::Result<Request<Full<Bytes>>> {
    let messages = parts.iter().map(|part| &*part.message).collect::<Vec<_>>().join(&b',');
    let contexts = parts.iter().map(|part| &*part.context).collect::<Vec<_>>().join(&b',');
    let body = [br#"{"messages":["#, &*messages, br#"],"contexts":["#, &*contexts, b"]}"].concat();

    let target = format!("{}/api/v1/messages/batch?independent=true", url.as_str().trim_end_matches('/'));
    let mut request = Request::post(target)
        .header(ACCEPT, "application/json, application/problem+json")
        .header(CONTENT_TYPE, "application/json");
    if let Some(authorization) = authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    request.body(Full::new(body.into()))
}

/// The outcome for each of `count` sends. `None` if the request is refused for good, perhaps by a proxy for
/// its size or for one message: each send then goes alone.
pub(super) fn split(url: &Url, outcome: NodeOutcome, count: usize) -> Option<Vec<NodeOutcome>> {
    match outcome {
        NodeOutcome::Done(answer) => {
            let unreadable = || NodeOutcome::Lost(format!("{url}: the answer is not that of a hub"));
            let items = items(&answer.body).filter(|items| items.len() == count);
            Some(items.unwrap_or_else(|| vec![unreadable(); count]))
        }
        NodeOutcome::Problem(problem) if problem.status < 500 && ![408, 429].contains(&problem.status) => {
            None
        }
        outcome => Some(vec![outcome; count]),
    }
}

fn items(body: &Bytes) -> Option<Vec<NodeOutcome>> {
    #[derive(Deserialize)]
    struct Results<'a> {
        #[serde(borrow)]
        results: Vec<&'a RawValue>,
    }
    #[derive(Deserialize)]
    struct Item {
        code: Option<String>,
    }

    let outcome = |item: &RawValue| {
        if serde_json::from_str::<Item>(item.get()).ok()?.code.is_some() {
            return serde_json::from_str::<Box<Problem>>(item.get()).ok().map(NodeOutcome::Problem);
        }
        let body = body.slice_ref(item.get().as_bytes());
        Some(NodeOutcome::Done(Answer { status: StatusCode::ACCEPTED, headers: HeaderMap::new(), body }))
    };
    serde_json::from_slice::<Results<'_>>(body).ok()?.results.into_iter().map(outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_two(outcome: NodeOutcome) -> Option<Vec<NodeOutcome>> {
        split(&"http://hub:8200".parse().unwrap(), outcome, 2)
    }

    fn done(body: &'static str) -> NodeOutcome {
        NodeOutcome::Done(Answer { status: StatusCode::OK, headers: HeaderMap::new(), body: body.into() })
    }

    #[test]
    fn each_send_gets_its_own_result() {
        let outcomes = split_two(done(r#"{"results":[{"id":"a"},{"code":"HUB-1202","status":404}]}"#));

        let [NodeOutcome::Done(answer), NodeOutcome::Problem(problem)] = &*outcomes.unwrap() else {
            panic!()
        };
        assert_eq!((&*answer.body, problem.status), (&br#"{"id":"a"}"#[..], 404));
    }

    #[test]
    fn too_few_results_leave_every_outcome_unknown() {
        let outcomes = split_two(done(r#"{"results":[{"id":"a"}]}"#)).unwrap();

        assert!(matches!(*outcomes, [NodeOutcome::Lost(_), NodeOutcome::Lost(_)]), "{outcomes:?}");
    }

    #[test]
    fn only_a_final_refusal_of_the_request_makes_its_sends_go_alone() {
        let goes_alone =
            |status| split_two(NodeOutcome::Problem(Problem::parse(status, b"").into())).is_none();

        assert_eq!([403, 413, 429, 502, 503].map(goes_alone), [true, true, false, false, false]);
    }

    #[test]
    fn a_trace_goes_into_the_context_and_any_other_header_goes_alone() {
        let part = |name: &'static str| {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static("value"))]);
            Part::new(&Bytes::from_static(b"{}"), "key", &headers)
        };

        let context: MessageContext = serde_json::from_slice(&part("traceparent").unwrap().context).unwrap();
        assert_eq!(context.traceparent.as_deref(), Some("value"));
        assert!(part("hub-correlation-id").is_none());
    }
}
