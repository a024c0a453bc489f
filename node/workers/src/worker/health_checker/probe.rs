//! Makes one health check, by an HTTP request or only a connection, and interprets the result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::delivery::TransportError;
use hub_core::registry::{CheckKind, Health, HealthCheck};
use hyper::header::{HeaderMap, HeaderValue, USER_AGENT};
use hyper::{Method, Uri};

use hub_outbound::{Answer, Call, Departure, KEPT, Outbound, delivery};

/// What one check saw; `health` is `None` when the fault was the hub's own and says nothing about the instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) health: Option<Health>,
    pub(super) detail: Arc<str>,
}

/// Checks the instance at `url`: see [`Service::effective_check`](hub_core::registry::Service::effective_check).
pub(super) async fn probe(outbound: &Outbound, url: &str, check: &HealthCheck) -> Seen {
    let timeout = Duration::from_secs(u64::from(check.timeout_s.max(1)));
    let path = if check.kind == CheckKind::Http { &*check.path } else { "" };
    let Ok(uri) = Uri::from_maybe_shared(Bytes::from(format!("{url}{path}"))) else {
        return Seen {
            health: Some(Health::Critical),
            detail: "the URL and the path do not form a valid address".into(),
        };
    };
    if check.kind == CheckKind::Tcp {
        return connected(outbound.reach(uri, timeout).await);
    }
    let mut headers = HeaderMap::new();
    delivery::add(&mut headers, check.headers.as_deref().unwrap_or_default());
    headers.insert(USER_AGENT, HeaderValue::from_static(concat!("message-hub/", env!("CARGO_PKG_VERSION"))));
    let call = Call {
        method: Method::GET,
        uri,
        headers,
        body: Bytes::new(),
        timeout,
        keep: KEPT,
        departure: Departure::default(),
    };
    read(&outbound.call(call).await)
}

fn read(answer: &Result<Answer, TransportError>) -> Seen {
    match answer {
        Ok(answer) => {
            let health = match answer.status {
                200..=299 => Health::Passing,
                429 => Health::Warning,
                _ => Health::Critical,
            };
            Seen { health: Some(health), detail: format!("answered {}", answer.status).into() }
        }
        Err(error) => failed(*error, "no answer"),
    }
}

fn connected(result: Result<(), TransportError>) -> Seen {
    match result {
        Ok(()) => Seen { health: Some(Health::Passing), detail: "connected".into() },
        Err(error) => failed(error, "no connection"),
    }
}

fn failed(error: TransportError, what: &str) -> Seen {
    match error {
        TransportError::Guarded | TransportError::Local => {
            Seen { health: None, detail: format!("not checked: {}", error.as_str()).into() }
        }
        TransportError::Certificate(_) => {
            Seen { health: Some(Health::Critical), detail: error.describe().into() }
        }
        _ => Seen { health: Some(Health::Critical), detail: format!("{what}: {}", error.as_str()).into() },
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::StatusCode;
    use tokio::task::JoinSet;

    use super::*;
    use crate::worker::delivery::tests::service;
    use crate::worker::loopback;

    /// An instance that answers only callers with the key.
    #[tokio::test]
    async fn a_check_sends_the_headers_of_deliveries_unless_it_has_its_own() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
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
            let seen = probe(&loopback::client(), &url, &checked.effective_check()).await;
            assert_eq!(seen.health, Some(health), "{checked:?}");
        }
    }

    #[test]
    fn reads_answers_as_the_table_says() {
        let answer = |status| {
            read(&Ok(Answer { status, retry_after: None, deferred: false, body: Bytes::new() })).health
        };
        assert_eq!(answer(204), Some(Health::Passing));
        assert_eq!(answer(429), Some(Health::Warning));
        for status in [302, 404, 500, 503] {
            assert_eq!(answer(status), Some(Health::Critical));
        }
        assert_eq!(read(&Err(TransportError::Timeout)).health, Some(Health::Critical));
        assert_eq!(read(&Err(TransportError::Guarded)).health, None);
        assert_eq!(read(&Err(TransportError::Local)).health, None);
    }
}
