//! A service as it was before `services register` changes it. It keeps the settings for which the command has no option, such as
//! `delivery.headers`. Those that have an option go back to their defaults if they are left out.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::registry::{HealthCheck, Service, TargetUrl};
use message_hub_client::{Answer, Call, Client, Error, segment, source};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use super::BASE;

/// Settings without an option. Deliveries and health checks have more of them.
const PRESERVED_SETTINGS: [&str; 4] = ["version", "retry", "breaker", "metadata"];
/// The settings of deliveries and of the health check that have an option.
const DELIVERY_OPTIONS: &[&str] = &["ordering", "path", "timeout_ms", "max_concurrency", "rate_per_second"];
const HEALTH_CHECK_OPTIONS: &[&str] = &["kind", "path", "interval_s"];

/// The backoff between two tries to read a service while the cluster has no leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// The fields of an object, each as the hub wrote it: large numbers keep their digits.
type Fields = BTreeMap<String, Box<RawValue>>;

/// A service as it was before a change.
pub(super) struct ExistingService {
    fields: Fields,
    /// The same for comparisons.
    pub(super) service: Value,
}

impl ExistingService {
    /// Reads the service; `None` if it is not registered. While the cluster has no leader, it tries again until the client's
    /// timeout.
    pub(super) async fn read(client: &Client, name: &str) -> Result<Option<Self>, Error> {
        let began = source::instant();
        let mut refused = None;
        loop {
            let client = client.within(client.timeout().saturating_sub(began.elapsed()));
            let read = client.send(Call::get(format!("{BASE}/{}", segment(name)))).await;
            match (read, refused) {
                (Ok(response), _) => return Self::parse(&response).map(Some),
                // Whoever may not read a service may not register it either, and the registration says so.
                (Err(Error::Refused(problem)), _) if matches!(problem.status, 403 | 404) => return Ok(None),
                (Err(Error::Refused(problem)), _) if problem.is_passing() => {
                    refused = Some(problem);
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                // The last try has no time left. The refusal before it says why.
                (Err(Error::Unreachable { .. }), Some(problem)) => return Err(Error::Refused(problem)),
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// From the response that shows it.
    pub(super) fn parse(response: &Answer) -> Result<Self, Error> {
        Ok(Self { fields: response.json()?, service: crate::output::parse(&response.body)? })
    }

    /// The revision to change.
    pub(super) fn revision(&self) -> Option<u64> {
        self.service.get("revision")?.as_u64()
    }

    /// Gives each known address in a registration the id and the weight of its instance, for which there are no options.
    pub(super) fn merge_instances(&self, mut registration: Value) -> Value {
        let url =
            |instance: &Value| instance["url"].as_str()?.parse::<TargetUrl>().ok().map(|url| url.to_string());
        let known = instances(&self.service);

        for instance in registration.get_mut("instances").and_then(Value::as_array_mut).into_iter().flatten()
        {
            if let Some(old) = known.iter().find(|old| url(old) == url(instance)) {
                *instance = json!({"id": old["id"], "url": old["url"], "weight": old["weight"]});
            }
        }
        registration
    }

    /// The registration with all that the service keeps.
    pub(super) fn merge(&self, registration: &str) -> serde_json::Result<String> {
        let mut fields: Fields = serde_json::from_str(registration)?;
        let kept = PRESERVED_SETTINGS.iter().filter_map(|name| self.fields.get_key_value(*name));
        fields.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
        let path = self.service.pointer("/transactions/path").and_then(Value::as_str);
        if path.is_some_and(|path| path != Service::TRANSACTIONS_PATH)
            && let Some(transactions) = self.fields.get("transactions")
        {
            fields.insert("transactions".to_owned(), transactions.clone());
        }
        let mut delivery = self.merge_section("delivery", DELIVERY_OPTIONS, &fields)?;
        let is_pull = delivery.get("mode").is_some_and(|mode| mode == "pull");
        if is_pull {
            fields.remove("breaker");
        }
        // Nodes of version 0.2 refuse the field, even with its default.
        if is_pull || delivery.get("body").is_some_and(|body| body == "envelope") {
            delivery.remove("body");
        }
        fields.insert("delivery".to_owned(), to_raw_value(&delivery)?);
        let mut check = self.merge_section("health_check", HEALTH_CHECK_OPTIONS, &fields)?;
        // Without a kind, the hub would take the others as settings of an `http` check.
        check.entry("kind").or_insert_with(|| "none".into());
        let default = u64::from(HealthCheck::default().interval_s);
        let interval = check.get("interval_s").and_then(Value::as_u64).unwrap_or(default);
        // A check must end before the next one begins.
        if check.get("timeout_s").and_then(Value::as_u64).is_some_and(|timeout| timeout > interval) {
            check.remove("timeout_s");
        }
        fields.insert("health_check".to_owned(), to_raw_value(&check)?);
        serde_json::to_string(&fields)
    }

    /// A part of the registration with the settings that it does not name, apart from those that have an option.
    fn merge_section(
        &self,
        name: &str,
        options: &[&str],
        registration: &Fields,
    ) -> serde_json::Result<Map<String, Value>> {
        let mut part = self.service.get(name).and_then(Value::as_object).cloned().unwrap_or_default();
        part.retain(|field, _| !options.contains(&field.as_str()));
        if let Some(given) = registration.get(name) {
            part.extend(serde_json::from_str::<Map<String, Value>>(given.get())?);
        }
        Ok(part)
    }

    /// The settings that are back at their defaults, because `registration` leaves them out, and what they were.
    pub(super) fn reset_settings(&self, registration: &Value, now: &Value) -> Vec<String> {
        // A check of another kind has another path, or none.
        let check =
            if registration.get("health_check").is_none() { HEALTH_CHECK_OPTIONS } else { &["interval_s"] };
        let lists = ["message_types", "tags"].map(|name| format!("/{name}"));
        let delivery = DELIVERY_OPTIONS.iter().map(|name| format!("/delivery/{name}"));
        let check = check.iter().map(|name| format!("/health_check/{name}"));
        let left_out = delivery.chain(check).chain(lists);
        let left_out = left_out.filter(|pointer| registration.pointer(pointer).is_none());
        let describe = |pointer: String| {
            let was = self.service.pointer(&pointer).filter(|was| Some(*was) != now.pointer(&pointer))?;
            Some(format!("{} (it was {was})", pointer.trim_start_matches('/').replace('/', ".")))
        };
        left_out.filter_map(describe).collect()
    }
}

/// The instances of a service or a registration.
pub(super) fn instances(service: &Value) -> &[Value] {
    service.get("instances").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use message_hub_client::Options;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// A service with a setting of each sort, as the hub shows it.
    const SHOWN: &str = r#"{
        "name": "demo", "status": "passing", "revision": 7, "instances": [{"id": "a-1", "url": "http://a:1"}],
        "delivery": {"mode": "push", "path": "/in", "timeout_ms": 10000, "headers": {"x-api-key": "k"}, "rate_per_second": 50},
        "retry": {"base_ms": 1000, "never_on": [404]}, "transactions": {"path": "/transactions"},
        "health_check": {"kind": "http", "path": "/up", "interval_s": 60, "timeout_s": 20, "healthy": 3},
        "message_types": [], "metadata": {"id": 12345678901234567890123}, "tags": ["x"]
    }"#;

    fn before() -> ExistingService {
        ExistingService {
            fields: serde_json::from_str(SHOWN).unwrap(),
            service: serde_json::from_str(SHOWN).unwrap(),
        }
    }

    #[tokio::test]
    async fn a_cluster_without_a_leader_is_asked_until_the_timeout() {
        let hub = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = vec![format!("http://{}", hub.local_addr().unwrap()).parse().unwrap()];
        let timeout = Duration::from_secs(1);
        let client = Options { urls, token: None, timeout, authorities: None }.build().unwrap();
        let refuses = async {
            while let Ok((mut call, _)) = hub.accept().await {
                assert!(call.read(&mut [0; 4096]).await.unwrap() > 0);
                let busy = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\r\n{}";
                call.write_all(busy).await.unwrap();
            }
        };
        let began = source::instant();
        tokio::select! {
            () = refuses => panic!("the hub has left"),
            read = ExistingService::read(&client, "demo") => assert!(matches!(read, Err(Error::Refused(_)))),
        }
        assert!((timeout..timeout * 5).contains(&began.elapsed()), "{:?}", began.elapsed());
    }

    #[test]
    fn what_has_no_option_is_kept() {
        let own = r#"{"name":"demo","instances":[{"url":"http://b:1/"}],"health_check":{"kind":"tcp"}}"#;
        let text = before().merge(own).unwrap();
        assert!(text.contains("12345678901234567890123"), "{text}");
        let mut body: Value = serde_json::from_str(&text).unwrap();
        body.as_object_mut().unwrap().remove("metadata");
        let expected = json!({
            "name": "demo", "instances": [{"url": "http://b:1/"}],
            "delivery": {"mode": "push", "headers": {"x-api-key": "k"}},
            "retry": {"base_ms": 1000, "never_on": [404]},
            "health_check": {"kind": "tcp", "healthy": 3},
        });
        assert_eq!(body, expected);
        let without_check = before().merge(r#"{"name":"demo","tags":["y"]}"#).unwrap();
        let body: Value = serde_json::from_str(&without_check).unwrap();
        assert_eq!(body["health_check"], json!({"kind": "none", "healthy": 3}));
    }

    #[test]
    fn what_is_reset_is_named_with_its_old_value() {
        let now = json!({
            "delivery": {"path": "/messages", "timeout_ms": 10000}, "health_check": {"kind": "tcp", "interval_s": 60},
            "message_types": [], "tags": ["y"],
        });
        let registration = json!({"health_check": {"kind": "tcp", "interval_s": 60}, "tags": ["y"]});
        let reset = before().reset_settings(&registration, &now);
        assert_eq!(reset, ["delivery.path (it was \"/in\")", "delivery.rate_per_second (it was 50)"]);
        let reset =
            before().reset_settings(&json!({"tags": ["x"]}), &json!({"health_check": {"kind": "none"}}));
        assert!(reset.contains(&"health_check.kind (it was \"http\")".to_owned()), "{reset:?}");
    }
}
