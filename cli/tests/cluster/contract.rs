//! Every operation of the `OpenAPI` document, called through each of three nodes, its answer checked against
//! the document.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::schema::with_components;
use crate::support::{Http, Receiver, TestNode, stop_all, three_nodes, until};

/// The document, and which of its operations were called.
struct Contract {
    http: Http,
    document: Value,
    called: Mutex<BTreeSet<String>>,
}

fn matches_template(template: &str, path: &str) -> bool {
    let mut wanted = template.split('/');
    let mut found = path.split('/');
    let same = wanted.by_ref().zip(found.by_ref()).all(|(want, have)| want == have || want.starts_with('{'));
    same && template.split('/').count() == path.split('/').count()
}

impl Contract {
    async fn read(http: &Http, url: &str) -> anyhow::Result<Self> {
        let (status, document) = http.get(&format!("{url}/openapi.json")).await?;
        ensure!(status == StatusCode::OK, "{status}");
        Ok(Self { http: http.clone(), document, called: Mutex::default() })
    }

    fn operations(&self) -> impl Iterator<Item = (&str, &str, &Value)> {
        let paths = self.document["paths"].as_object().into_iter().flatten();
        paths.flat_map(|(path, methods)| {
            let methods = methods.as_object().into_iter().flatten();
            methods.map(move |(method, operation)| (path.as_str(), method.as_str(), operation))
        })
    }

    /// The operation behind a call; a path without parameters goes before one with.
    fn operation(&self, method: &Method, path: &str) -> anyhow::Result<&Value> {
        let lower = method.as_str().to_ascii_lowercase();
        let mut fitting: Vec<_> = self
            .operations()
            .filter(|(template, verb, _)| *verb == lower && matches_template(template, path))
            .collect();
        fitting.sort_by_key(|(template, ..)| template.matches('{').count());
        let (.., operation) =
            fitting.first().with_context(|| format!("{method} {path} is not in the document"))?;
        Ok(operation)
    }

    /// Calls and checks the answer: its status, its content type and its shape.
    async fn call(
        &self,
        method: Method,
        url: &str,
        path: &str,
        body: Option<Value>,
    ) -> anyhow::Result<(StatusCode, Value)> {
        let operation = self.operation(&method, path.split('?').next().unwrap_or_default())?;
        let id = operation["operationId"].as_str().context("no operation id")?.to_owned();
        let (status, kind, bytes) = self.http.exchange(method, &format!("{url}{path}"), body).await?;
        self.called.lock().insert(id.clone());
        let what = || format!("{id} {path}: {status} {kind} {}", String::from_utf8_lossy(&bytes));
        ensure!(status != StatusCode::INTERNAL_SERVER_ERROR, what());
        let responses = &operation["responses"];
        let response = responses.get(status.as_str()).or_else(|| responses.get("default"));
        let response = response.with_context(|| format!("status is not in the document: {}", what()))?;
        let response = self.resolve_ref(response);
        let Some(contents) = response.get("content").and_then(Value::as_object) else {
            ensure!(bytes.is_empty(), "a body that is not in the document: {}", what());
            return Ok((status, Value::Null));
        };
        let media = |text: &str| text.split(';').next().unwrap_or_default().trim().to_owned();
        let content = contents.iter().find(|(name, _)| media(name) == media(&kind));
        let (_, content) =
            content.with_context(|| format!("content type is not in the document: {}", what()))?;
        if !media(&kind).ends_with("json") {
            return Ok((status, Value::String(String::from_utf8_lossy(&bytes).into_owned())));
        }
        let value: Value = serde_json::from_slice(&bytes).with_context(what)?;
        let schema = with_components(&self.document, &content["schema"]);
        let validator = jsonschema::validator_for(&schema)?;
        let errors: Vec<String> = validator
            .iter_errors(&value)
            .map(|error| format!("{error} at {}", error.instance_path()))
            .collect();
        ensure!(errors.is_empty(), "{errors:?}: {}", what());
        Ok((status, value))
    }

    fn resolve_ref<'a>(&'a self, value: &'a Value) -> &'a Value {
        match value.get("$ref").and_then(Value::as_str).and_then(|target| target.strip_prefix('#')) {
            Some(pointer) => self.document.pointer(pointer).unwrap_or(value),
            None => value,
        }
    }

    /// Makes a call that must be answered with this status.
    async fn expect_status(
        &self,
        wanted: u16,
        method: Method,
        url: &str,
        path: &str,
        body: Option<Value>,
    ) -> anyhow::Result<Value> {
        let (status, value) = self.call(method.clone(), url, path, body).await?;
        ensure!(status.as_u16() == wanted, "{method} {path}: {status} instead of {wanted}: {value}");
        Ok(value)
    }

    /// Waits until the message is in a state.
    async fn wait_for_status(&self, url: &str, id: &str, state: &str) -> anyhow::Result<()> {
        until(state, || async {
            let message =
                self.expect_status(200, Method::GET, url, &format!("/api/v1/messages/{id}"), None).await?;
            ensure!(message["status"] == state, "{message}");
            Ok(())
        })
        .await
    }
}

fn message(target: &str) -> Value {
    json!({
        "sender_service": "tester", "target_service": target, "message_type": "contract.checked",
        "content": {"text": "ä", "list": [1, 2.5, null]}, "metadata": {"correlation_id": "contract"},
    })
}

async fn services(api: &Contract, url: &str, name: &str, receiver: &Receiver) -> anyhow::Result<()> {
    let get = Method::GET;
    let put = Method::PUT;
    let post = Method::POST;
    let full = json!({
        "name": name, "version": "1.2", "instances": [{"id": "one", "url": receiver.url, "weight": 50}],
        "delivery": {"timeout_ms": 5000, "max_concurrency": 5, "headers": {"x-team": "blue"}},
        "retry": {"base_ms": 100, "max_retries": 2}, "health_check": {"kind": "http", "path": "/health"},
        "metadata": {"team": "blue"}, "tags": ["contract"],
    });
    let register = "/api/v1/services/register";
    api.expect_status(201, post.clone(), url, register, Some(full.clone())).await?;
    api.expect_status(200, post.clone(), url, register, Some(full)).await?;
    api.expect_status(422, post.clone(), url, register, Some(json!({"name": "Wrong Name", "unknown": 1})))
        .await?;
    for path in ["?tag=contract", "", "/health", &format!("/{name}"), &format!("/{name}/health")] {
        api.expect_status(200, get.clone(), url, &format!("/api/v1/services{path}"), None).await?;
    }
    for path in ["routes", "backlog"] {
        api.expect_status(200, get.clone(), url, &format!("/api/v1/services/{name}/{path}"), None).await?;
    }
    for limit in [json!(2), Value::Null] {
        let body = Some(json!({"delivery": {"max_concurrency": limit}}));
        api.expect_status(200, Method::PATCH, url, &format!("/api/v1/services/{name}"), body).await?;
    }
    for path in ["pause", "resume"] {
        api.expect_status(200, put.clone(), url, &format!("/api/v1/services/{name}/{path}"), None).await?;
    }
    api.expect_status(204, Method::POST, url, &format!("/api/v1/services/{name}/retry"), None).await?;
    let instance = format!("/api/v1/services/{name}/instances/one");
    for on in [true, false] {
        let body = Some(json!({"maintenance": on}));
        api.expect_status(200, put.clone(), url, &format!("{instance}/maintenance"), body).await?;
    }
    api.expect_status(409, put, url, &format!("{instance}/heartbeat"), None).await?;
    api.expect_status(200, get, url, "/api/v1/services/watch", None).await?;
    api.expect_status(200, post.clone(), url, &format!("/api/v1/services/{name}/secret/rotate"), None)
        .await?;
    api.expect_status(200, post, url, &format!("/api/v1/services/{name}/test"), None).await?;
    Ok(())
}

async fn breakers(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let get = Method::GET;
    let put = Method::PUT;
    let post = Method::POST;
    for path in ["?state=closed&limit=5", "/watch", &format!("/{name}"), &format!("/{name}/events")] {
        api.expect_status(200, get.clone(), url, &format!("/api/v1/circuit-breakers{path}"), None).await?;
    }
    let of = |call: &str| format!("/api/v1/circuit-breakers/{name}/{call}");
    let why = || Some(json!({"reason": "contract"}));
    api.expect_status(422, post.clone(), url, &of("force-open"), Some(json!({}))).await?;
    for call in ["force-open", "force-close", "observe", "auto", "reset"] {
        api.expect_status(200, post.clone(), url, &of(call), why()).await?;
    }
    api.expect_status(422, put.clone(), url, &of("config"), Some(json!({"failure_rate": 2}))).await?;
    api.expect_status(200, put, url, &of("config"), Some(json!({"failure_threshold": 50}))).await?;
    // Each change is in the audit log once, whichever node was faster: this one or the leader.
    until("audit", || async {
        let audit =
            api.expect_status(200, get.clone(), url, &format!("/api/v1/audit?target={name}"), None).await?;
        let actions = audit["items"].as_array().into_iter().flatten().map(|item| item["action"].clone());
        let mut actions: Vec<Value> = actions
            .filter(|action| action.as_str().is_some_and(|text| text.starts_with("breaker.")))
            .collect();
        actions.sort_by_key(Value::to_string);
        let wanted = ["auto", "config", "force_close", "force_open", "observe", "reset"];
        let wanted: Vec<Value> = wanted.iter().map(|word| format!("breaker.{word}").into()).collect();
        ensure!(actions == wanted, "{audit}");
        Ok(())
    })
    .await
}

async fn messages(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let get = Method::GET;
    let post = Method::POST;
    let delete = Method::DELETE;
    let sent = api.expect_status(202, post.clone(), url, "/api/v1/messages", Some(message(name))).await?;
    let id = sent["id"].as_str().context("no id")?;
    api.wait_for_status(url, id, "delivered").await?;
    api.expect_status(404, post.clone(), url, "/api/v1/messages", Some(message("nobody"))).await?;
    api.expect_status(422, post.clone(), url, "/api/v1/messages", Some(json!({"target_service": 1}))).await?;
    api.expect_status(400, get.clone(), url, "/api/v1/messages/no-id", None).await?;
    api.expect_status(200, get, url, "/api/v1/messages?status=delivered&limit=2", None).await?;
    let mut later = message(name);
    later["delay_seconds"] = 3600.into();
    let sent = api.expect_status(202, post.clone(), url, "/api/v1/messages", Some(later)).await?;
    let path = format!("/api/v1/messages/{}", sent["id"].as_str().context("no id")?);
    api.expect_status(200, delete.clone(), url, &path, None).await?;
    api.expect_status(409, delete.clone(), url, &path, None).await?;
    api.expect_status(200, delete, url, &format!("{path}/content"), None).await?;
    let batch = json!({"messages": [message(name), {"target_service": "x"}, message("nobody")]});
    for (status, path) in [(422, "/api/v1/messages/batch"), (200, "/api/v1/messages/batch?atomic=false")] {
        let results = api.expect_status(status, post.clone(), url, path, Some(batch.clone())).await?;
        ensure!(results["results"].as_array().map(Vec::len) == Some(3), "{results}");
    }
    Ok(())
}

async fn transactions(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let get = Method::GET;
    let post = Method::POST;
    let all = "/api/v1/transactions";
    let takes_part = || json!({"participants": [{"service": name}], "metadata": {"order": 7}});
    let begin = async || -> anyhow::Result<String> {
        let begun = api.expect_status(201, post.clone(), url, all, Some(takes_part())).await?;
        Ok(format!("{all}/{}", begun["id"].as_str().context("no id")?))
    };
    let once = format!("{all}?mode=one_shot");
    api.expect_status(200, post.clone(), url, &once, Some(takes_part())).await?;
    api.expect_status(422, post.clone(), url, all, Some(json!({"participants": [{"service": "nobody"}]})))
        .await?;
    let one = begin().await?;
    let joins = Some(json!({"participants": [{"id": "again", "service": name}]}));
    api.expect_status(200, post.clone(), url, &format!("{one}/participants"), joins).await?;
    let travels = Some(json!({"messages": [message(name)]}));
    api.expect_status(202, post.clone(), url, &format!("{one}/messages"), travels).await?;
    api.expect_status(200, post.clone(), url, &format!("{one}/renew"), Some(json!({"timeout_seconds": 90})))
        .await?;
    for call in ["prepare", "commit", "commit"] {
        api.expect_status(200, post.clone(), url, &format!("{one}/{call}"), None).await?;
    }
    api.expect_status(409, post.clone(), url, &format!("{one}/rollback"), None).await?;
    let other = begin().await?;
    for _ in 0..2 {
        api.expect_status(200, post.clone(), url, &format!("{other}/rollback"), None).await?;
    }
    api.expect_status(409, post.clone(), url, &format!("{other}/commit"), None).await?;
    let settled = Some(json!({"note": "by hand"}));
    api.expect_status(409, post.clone(), url, &format!("{other}/participants/{name}/resolve"), settled)
        .await?;
    for path in [&one, &format!("{one}/outcome?wait=1"), &format!("{all}?status=aborted&participant={name}")]
    {
        api.expect_status(200, get.clone(), url, path, None).await?;
    }
    api.expect_status(404, get, url, &format!("{all}/00000000-0000-8000-8000-000000000000"), None).await?;
    for call in ["pause", "resume"] {
        api.expect_status(200, post.clone(), url, &format!("{all}/{call}"), None).await?;
    }
    for (word, state) in [("confirm", "delivered"), ("discard", "cancelled")] {
        let mut held = message(name);
        held["check"] = json!({"path": "/check"});
        let sent =
            api.expect_status(202, post.clone(), url, "/api/v1/messages?hold=true", Some(held)).await?;
        let id = sent["id"].as_str().context("no id")?;
        api.expect_status(409, Method::DELETE, url, &format!("/api/v1/messages/{id}"), None).await?;
        api.expect_status(200, post.clone(), url, &format!("/api/v1/messages/{id}/{word}"), None).await?;
        api.wait_for_status(url, id, state).await?;
    }
    Ok(())
}

async fn dead_letters(api: &Contract, url: &str, name: &str, receiver: &Receiver) -> anyhow::Result<()> {
    let get = Method::GET;
    let post = Method::POST;
    let delete = Method::DELETE;
    let gone = json!({"name": name, "url": receiver.url, "delivery": {"path": "/refuse"}});
    api.expect_status(201, post.clone(), url, "/api/v1/services/register", Some(gone)).await?;
    let sent = api.expect_status(202, post.clone(), url, "/api/v1/messages", Some(message(name))).await?;
    let id = sent["id"].as_str().context("no id")?;
    api.wait_for_status(url, id, "dead_letter").await?;
    let path = format!("/api/v1/dead-letters/{id}");
    api.expect_status(200, get.clone(), url, &path, None).await?;
    for list in ["dead-letters", "dead-letters/groups"] {
        api.expect_status(200, get.clone(), url, &format!("/api/v1/{list}?service={name}"), None).await?;
    }
    api.expect_status(200, post.clone(), url, &format!("{path}/replay"), None).await?;
    api.wait_for_status(url, id, "dead_letter").await?;
    api.expect_status(200, delete.clone(), url, &path, None).await?;
    api.expect_status(409, delete, url, &path, None).await?;
    api.expect_status(409, post, url, &format!("{path}/replay"), None).await?;
    Ok(())
}

async fn cluster(api: &Contract, url: &str, node: u64) -> anyhow::Result<()> {
    let get = Method::GET;
    let post = Method::POST;
    let report = json!(message_hub_client::RelayReportInput {
        relay_id: "1".to_owned(),
        service: Some("shop".parse()?),
        stopped: true,
        ..Default::default()
    });
    api.expect_status(200, Method::POST, url, "/api/v1/relay-reports", Some(report)).await?;
    for path in ["cluster", "overview", "session", "stats", "stats/services"] {
        api.expect_status(200, get.clone(), url, &format!("/api/v1/{path}"), None).await?;
    }
    api.expect_status(200, get.clone(), url, &format!("/api/v1/cluster/quorum?without={node}"), None).await?;
    api.expect_status(404, get.clone(), url, "/api/v1/cluster/quorum?without=999999", None).await?;
    let transfer = Some(json!({"group": "messages"}));
    api.expect_status(200, post.clone(), url, "/api/v1/cluster/transfer-leader", transfer).await?;
    api.expect_status(404, Method::DELETE, url, "/api/v1/cluster/members/999999", None).await?;
    for path in ["drain", "undrain"] {
        let body = Some(json!({"node_id": node}));
        api.expect_status(200, post.clone(), url, &format!("/api/v1/cluster/{path}"), body).await?;
    }
    for path in ["resume", "upgrade/finish"] {
        api.expect_status(200, post.clone(), url, &format!("/api/v1/cluster/{path}"), None).await?;
    }
    for method in [post.clone(), Method::DELETE] {
        api.expect_status(204, method, url, "/api/v1/session", None).await?;
    }
    for path in ["/api/v1/cluster/backup", "/livez", "/health", "/metrics"] {
        api.expect_status(200, get.clone(), url, path, None).await?;
    }
    until("ready", || api.expect_status(200, Method::GET, url, "/readyz?verbose", None)).await?;
    Ok(())
}

async fn jobs(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let get = Method::GET;
    let post = Method::POST;
    let delete = Method::DELETE;
    for (folder, action) in [("dead-letters", "discard"), ("messages", "cancel")] {
        let path = format!("/api/v1/{folder}/jobs");
        let order =
            |dry_run| Some(json!({"action": action, "filter": {"service": name}, "dry_run": dry_run}));
        api.expect_status(200, post.clone(), url, &path, order(true)).await?;
        let begun = api.expect_status(202, post.clone(), url, &path, order(false)).await?;
        api.expect_status(422, post.clone(), url, &path, Some(json!({"action": action}))).await?;
        api.expect_status(200, get.clone(), url, &path, None).await?;
        let one = format!("{path}/{}", begun["id"]);
        api.expect_status(200, get.clone(), url, &one, None).await?;
        api.expect_status(200, delete.clone(), url, &one, None).await?;
        api.expect_status(404, get.clone(), url, &format!("{path}/999999"), None).await?;
    }
    Ok(())
}

async fn topics_and_consumers(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let call = async |status, method, path: &str| api.expect_status(status, method, url, path, None).await;
    let post =
        async |status, path: &str, body| api.expect_status(status, Method::POST, url, path, Some(body)).await;
    let topic = format!("/api/v1/topics/{name}-events");
    let subscription = format!("{topic}/subscriptions/{name}-puller");
    post(
        201,
        "/api/v1/services/register",
        json!({"name": format!("{name}-puller"), "delivery": {"mode": "pull"}}),
    )
    .await?;
    call(201, Method::PUT, &topic).await?;
    call(201, Method::PUT, &subscription).await?;
    call(200, Method::PATCH, &subscription).await?;
    call(200, Method::GET, &topic).await?;
    call(200, Method::GET, "/api/v1/topics").await?;

    let publication = post(202, "/api/v1/messages", message(&format!("{name}-events"))).await?;
    api.wait_for_status(url, publication["id"].as_str().context("no id")?, "delivered").await?;
    let received = call(200, Method::POST, &format!("/api/v1/services/{name}-puller/receive")).await?;
    let id = received["messages"][0]["id"].as_str().context("no copy")?;
    let copy = format!("/api/v1/messages/{id}");
    post(204, &format!("{copy}/release"), json!({"attempt": 1})).await?;
    call(200, Method::POST, &format!("/api/v1/services/{name}-puller/receive")).await?;
    for list in ["blocked-keys", "flows", "check-backs"] {
        call(200, Method::GET, &format!("/api/v1/services/{name}-puller/{list}")).await?;
    }
    post(200, &format!("{copy}/extend"), json!({"attempt": 2, "seconds": 60})).await?;
    for status in [200, 409] {
        post(status, &format!("{copy}/nack"), json!({"attempt": 2})).await?;
    }
    call(200, Method::POST, &format!("{copy}/ack")).await?;
    post(200, "/api/v1/messages/ack", json!({"ids": [id, publication["id"]]})).await?;
    call(200, Method::GET, &copy).await?;
    for path in [subscription, topic] {
        call(204, Method::DELETE, &path).await?;
        call(404, Method::DELETE, &path).await?;
    }
    Ok(())
}

async fn sagas_and_schedules(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let call =
        async |status, method, path: &str, body| api.expect_status(status, method, url, path, body).await;
    let step = json!({"name": "only", "target_service": name, "action": {"message_type": "test.made", "content": 1}});
    let started = call(
        200,
        Method::POST,
        "/api/v1/sagas?wait=60",
        Some(json!({"sender_service": "tester", "steps": [step]})),
    )
    .await?;
    let saga = format!("/api/v1/sagas/{}", started["id"].as_str().context("no id")?);
    for (action, body) in
        [("abort", None), ("retry", None), ("resolve", Some(json!({"outcome": "done", "note": "n"})))]
    {
        call(409, Method::POST, &format!("{saga}/{action}"), body).await?;
    }
    let timeline = saga.replace("sagas/", "timeline?correlation_id=saga:");
    for path in [timeline.as_str(), "/api/v1/sagas?status=ended"] {
        let found = call(200, Method::GET, path, None).await?;
        assert!(found.to_string().contains(r#""status":"completed""#), "{path}: {found}");
    }
    call(200, Method::DELETE, &format!("{saga}/content"), None).await?;

    let steps = ["first", "second"].map(|name| json!({"name": name, "wait": {"timeout_seconds": 600}}));
    let waiting = json!({"sender_service": "tester", "key": name, "steps": steps});
    let started = call(202, Method::POST, "/api/v1/sagas", Some(waiting)).await?;
    let waiting = format!("/api/v1/sagas/{}", started["id"].as_str().context("no id")?);
    for (status, path, body) in [
        (200, format!("{waiting}/signal"), json!({"step": "first", "value": 1})),
        (200, format!("{waiting}/expire"), json!({"step": "second"})),
        (
            409,
            "/api/v1/sagas/signal".to_owned(),
            json!({"sender_service": "tester", "key": name, "step": "second"}),
        ),
        (200, "/api/v1/sagas/abort".to_owned(), json!({"sender_service": "tester", "key": name})),
    ] {
        call(status, Method::POST, &path, Some(body)).await?;
    }

    let schedule = format!("/api/v1/schedules/{name}");
    call(201, Method::PUT, &schedule, Some(json!({"cron": "@yearly", "message": message(name)}))).await?;
    call(200, Method::PATCH, &schedule, Some(json!({"cron": "@monthly"}))).await?;
    for (status, action) in [(200, "disable"), (202, "run"), (200, "enable")] {
        call(status, Method::POST, &format!("{schedule}/{action}"), None).await?;
    }
    for path in [&saga, &schedule, "/api/v1/sagas", "/api/v1/schedules"] {
        call(200, Method::GET, path, None).await?;
    }
    call(204, Method::DELETE, &schedule, None).await.map(drop)
}

async fn removal(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let delete = Method::DELETE;
    api.expect_status(204, delete.clone(), url, &format!("/api/v1/services/{name}/instances/one"), None)
        .await?;
    api.expect_status(404, delete.clone(), url, &format!("/api/v1/services/{name}/instances/one"), None)
        .await?;
    api.expect_status(204, delete, url, &format!("/api/v1/services/{name}"), None).await?;
    api.expect_status(404, Method::GET, url, &format!("/api/v1/services/{name}"), None).await?;
    Ok(())
}

async fn access_and_revocations(api: &Contract, url: &str, name: &str) -> anyhow::Result<()> {
    let call = async |status, method, path: &str| api.expect_status(status, method, url, path, None).await;

    for kind in ["services", "topics"] {
        let path = format!("/api/v1/{kind}/{name}-guarded/access");
        api.expect_status(201, Method::PUT, url, &path, Some(json!({"senders": [{"service": "shop"}]})))
            .await?;
        api.expect_status(200, Method::PATCH, url, &path, Some(json!({"mode": "report"}))).await?;
        call(200, Method::GET, &path).await?;
        call(200, Method::GET, "/api/v1/access").await?;
        call(204, Method::DELETE, &path).await?;
    }

    api.expect_status(201, Method::POST, url, "/api/v1/revocations", Some(json!({"token_id": name}))).await?;
    call(200, Method::GET, "/api/v1/revocations").await?;
    call(204, Method::DELETE, &format!("/api/v1/revocations?token_id={name}")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_answers_as_documented_on_every_node() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut nodes = three_nodes(folder.path(), &http).await?;
    for (number, node) in nodes.iter().enumerate() {
        let api = Contract::read(&http, &node.url).await?;
        let name = format!("contract-{number}");
        every_call(&api, node, &name, &receiver).await.with_context(|| format!("through node {number}"))?;
        let called = api.called.lock().clone();
        let missing: Vec<&str> = api
            .operations()
            .filter_map(|(.., operation)| operation["operationId"].as_str())
            .filter(|id| !called.contains(*id))
            .collect();
        assert!(missing.is_empty(), "never called: {missing:?}");
    }
    stop_all(&mut nodes).await;
    Ok(())
}

async fn every_call(api: &Contract, node: &TestNode, name: &str, receiver: &Receiver) -> anyhow::Result<()> {
    services(api, &node.url, name, receiver).await?;
    topics_and_consumers(api, &node.url, name).await?;
    access_and_revocations(api, &node.url, name).await?;
    sagas_and_schedules(api, &node.url, name).await?;
    breakers(api, &node.url, name).await?;
    messages(api, &node.url, name).await?;
    transactions(api, &node.url, name).await?;
    dead_letters(api, &node.url, &format!("{name}-gone"), receiver).await?;
    cluster(api, &node.url, node.id()).await?;
    jobs(api, &node.url, name).await?;
    removal(api, &node.url, name).await
}
