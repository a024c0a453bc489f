//! Makes one health check, by an HTTP request or only a connection, and interprets the result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::delivery::TransportError;
use hub_core::registry::{CheckKind, Health, HealthCheck};
use hub_outbound::{Call, CallResponse, MAX_KEPT_BODY, Outbound, SendState, delivery};
use hyper::header::{HeaderMap, HeaderValue, USER_AGENT};
use hyper::{Method, Uri};

/// What one check saw; `health` is `None` when the fault was the hub's own and says nothing about the
/// instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProbeOutcome {
    pub(super) health: Option<Health>,
    pub(super) detail: Arc<str>,
}

/// Checks the instance at `url`: see
/// [`Service::effective_check`](hub_core::registry::Service::effective_check).
pub(super) async fn probe(outbound: &Outbound, url: &str, check: &HealthCheck) -> ProbeOutcome {
    let timeout = Duration::from_secs(u64::from(check.timeout_s.max(1)));
    let path = if check.kind == CheckKind::Http { &*check.path } else { "" };
    let Ok(uri) = Uri::from_maybe_shared(Bytes::from(format!("{url}{path}"))) else {
        return ProbeOutcome {
            health: Some(Health::Critical),
            detail: "the URL and the path do not form a valid address".into(),
        };
    };
    if check.kind == CheckKind::Tcp {
        return from_connect(outbound.check_connect(uri, timeout).await);
    }
    let mut headers = HeaderMap::new();
    delivery::add_service_headers(&mut headers, check.headers.as_deref().unwrap_or_default());
    headers.insert(USER_AGENT, HeaderValue::from_static(concat!("message-hub/", env!("CARGO_PKG_VERSION"))));
    let call = Call {
        method: Method::GET,
        uri,
        headers,
        body: Bytes::new(),
        timeout,
        body_limit: MAX_KEPT_BODY,
        needs_certain_refusal: false,
        send_state: SendState::default(),
    };
    from_response(&outbound.call(call).await)
}

fn from_response(response: &Result<CallResponse, TransportError>) -> ProbeOutcome {
    match response {
        Ok(response) => {
            let health = match response.status {
                200..=299 => Health::Passing,
                429 => Health::Warning,
                _ => Health::Critical,
            };
            ProbeOutcome { health: Some(health), detail: format!("answered {}", response.status).into() }
        }
        Err(error) => from_error(*error, "no answer"),
    }
}

fn from_connect(result: Result<(), TransportError>) -> ProbeOutcome {
    match result {
        Ok(()) => ProbeOutcome { health: Some(Health::Passing), detail: "connected".into() },
        Err(error) => from_error(error, "no connection"),
    }
}

fn from_error(error: TransportError, what: &str) -> ProbeOutcome {
    match error {
        _ if error.is_hub_fault() => {
            ProbeOutcome { health: None, detail: format!("not checked: {}", error.into_str()).into() }
        }
        TransportError::Certificate(_) => {
            ProbeOutcome { health: Some(Health::Critical), detail: error.describe().into() }
        }
        _ => ProbeOutcome {
            health: Some(Health::Critical),
            detail: format!("{what}: {}", error.into_str()).into(),
        },
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::StatusCode;
    use tokio::task::JoinSet;

    use super::*;
    use crate::delivery::tests::service;
    use crate::testing::fake_network::{self, Listener};

    /// An instance that answers only callers with the key.
    #[tokio::test(start_paused = true)]
    async fn a_check_sends_the_headers_of_deliveries_unless_it_has_its_own() {
        let listener = Listener::bind();
        let url = listener.url();
        let app = Router::new().fallback(async |headers: HeaderMap| {
            let knows = headers.get("x-api-key").is_some_and(|key| key == "k");
            if knows { StatusCode::OK } else { StatusCode::UNAUTHORIZED }
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { axum::serve(listener, app).await.unwrap() });
        let mut checked = service("combat", &[&url]);
        checked.health_check.kind = CheckKind::Http;
        let key = |value: &str| vec![("x-api-key".into(), value.into())];
        for (delivery, own, health) in [
            (vec![], None, Health::Critical),
            (key("k"), None, Health::Passing),
            (key("k"), Some(vec![]), Health::Critical),
            (key("other"), Some(key("k")), Health::Passing),
        ] {
            (checked.delivery.headers, checked.health_check.headers) = (delivery, own);
            let seen = probe(&fake_network::client(), &url, &checked.effective_check()).await;
            assert_eq!(seen.health, Some(health), "{checked:?}");
        }
    }

    #[test]
    fn reads_answers_as_the_table_says() {
        let response = |status| {
            from_response(&Ok(CallResponse {
                status,
                retry_after: None,
                defer: None,
                snooze: None,
                unreadable: None,
                body: Bytes::new(),
            }))
            .health
        };
        assert_eq!(response(204), Some(Health::Passing));
        assert_eq!(response(429), Some(Health::Warning));
        for status in [302, 404, 500, 503] {
            assert_eq!(response(status), Some(Health::Critical));
        }
        assert_eq!(from_response(&Err(TransportError::Timeout)).health, Some(Health::Critical));
        assert_eq!(from_response(&Err(TransportError::Blocked)).health, None);
        assert_eq!(from_response(&Err(TransportError::Local)).health, None);
    }
}
