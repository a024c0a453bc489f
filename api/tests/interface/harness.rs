//! The interface over the fakes. Every response is checked against the OpenAPI document.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Method, Request, StatusCode};
use bytes::Bytes;
use http_body_util::BodyExt;
use hub_api::auth::{Access, Grant, KeySet, Requirements, Verifier, issue};
use hub_api::{Hub, Options, Ports, router};
use hub_core::access::Scope;
use hub_core::control::{Command, Reply};
use hub_core::formats::Formats;
use hub_core::id::{NodeId, RequestId};
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use hub_core::time::Timestamp;
use serde_json::{Value, json};
use tower::ServiceExt;
use uuid::Uuid;

use crate::fake_consumers::FakeConsumers;
use crate::fakes::{FakeIds, Fakes, NOW_MS};
use crate::schema::with_components;
use crate::stats::FakeNodeStats;

/// The cluster's key.
pub const SECRET: &[u8] = b"a secret of more than thirty-two bytes";

/// The document, in which answers may have only the values that it names.
static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| closed(serde_json::from_str(&hub_api::document("0.0.0")).unwrap()));

pub struct Harness {
    pub stats: Recorder,
    pub router: Router,
    pub hub: Arc<Hub>,
    pub fakes: Fakes,
    pub verifier: Arc<Verifier>,
    /// The current options.
    pub options: Reloadable<Options>,
}

/// A request that is being built.
pub struct Call {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Body,
}

pub struct TestResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub bytes: Bytes,
}

/// A copy of the document in which answers may have only the values that it names.
fn closed(mut document: Value) -> Value {
    match &mut document {
        Value::Object(fields) => {
            fields.values_mut().for_each(|value| *value = closed(value.take()));
            if let Some(excluded) = fields.get_mut("not") {
                // Of "not in the enum", this leaves only null.
                *excluded = json!({"type": "string"});
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|value| *value = closed(value.take())),
        _ => {}
    }
    document
}

/// A token of `service` with these scopes, good for an hour.
pub fn token(service: &str, scopes: &[Scope]) -> String {
    let grant = Grant {
        subject: service,
        scopes,
        issued_at: Timestamp::from_millis(NOW_MS),
        lifetime: Duration::from_secs(3_600),
        audience: None,
        issuer: None,
    };
    issue(SECRET, &grant).unwrap()
}

/// A token of the cluster with these claims.
pub fn signed(claims: &Value) -> String {
    let mut claims = claims.clone();
    claims["exp"] = NOW_MS.into();
    let key = jsonwebtoken::EncodingKey::from_secret(SECRET).unwrap();
    jsonwebtoken::encode(&jsonwebtoken::Header::default(), &claims, &key).unwrap()
}

/// A token that may do everything.
pub fn admin() -> String {
    token("admin", &Scope::ALL)
}

impl Call {
    pub fn new(method: Method, path: &str) -> Self {
        Self { method, path: path.to_owned(), headers: HeaderMap::new(), body: Body::empty() }
    }

    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    pub fn post(path: &str) -> Self {
        Self::new(Method::POST, path)
    }

    pub fn put(path: &str) -> Self {
        Self::new(Method::PUT, path)
    }

    pub fn patch(path: &str) -> Self {
        Self::new(Method::PATCH, path)
    }

    pub fn delete(path: &str) -> Self {
        Self::new(Method::DELETE, path)
    }

    /// Method, path, and whether there is a body.
    pub fn parts(&self) -> (Method, String, bool) {
        (self.method.clone(), self.path.clone(), self.headers.contains_key("content-type"))
    }

    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.append(name, value.parse().unwrap());
        self
    }

    pub fn token(self, token: &str) -> Self {
        self.header("authorization", &format!("Bearer {token}"))
    }

    pub fn admin(self) -> Self {
        let token = admin();
        self.token(&token)
    }

    pub fn body(mut self, body: impl Into<Body>) -> Self {
        self.body = body.into();
        self
    }

    pub fn text(self, text: impl Into<String>) -> Self {
        self.header("content-type", "application/json").body(text.into())
    }

    pub fn json(self, value: &Value) -> Self {
        self.text(value.to_string())
    }
}

impl TestResponse {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.bytes)
            .unwrap_or_else(|_| panic!("no JSON: {}", String::from_utf8_lossy(&self.bytes)))
    }

    /// The body that a repeat of this send must get.
    pub fn as_replayed(&self) -> Value {
        let mut body = self.json();
        body["replayed"] = json!(true);
        body
    }

    pub fn text(&self) -> String {
        String::from_utf8(self.bytes.to_vec()).unwrap()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub fn code(&self) -> String {
        self.json()["code"].as_str().unwrap_or_default().to_owned()
    }

    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status.as_u16(), status, "{}", self.text());
        self
    }

    #[track_caller]
    pub fn rejected(self, code: hub_core::error::Code) -> Self {
        assert_eq!(self.code(), code.to_string(), "{} {}", self.status, self.text());
        self
    }

    pub fn pointers(&self) -> Vec<String> {
        let errors = self.json()["errors"].as_array().cloned().unwrap_or_default();
        errors.iter().map(|error| error["pointer"].as_str().unwrap().to_owned()).collect()
    }
}

impl Harness {
    pub fn new() -> Self {
        Self::with(|_| {})
    }

    /// A cluster that writes the newest formats, with the pushed service `stock`, the pull service `printer`
    /// and the topic `orders`.
    pub async fn with_all_modes(change: impl FnOnce(&mut Options)) -> Self {
        let harness = Self::with(change);
        harness.fakes.control.apply(RequestId(Uuid::nil()), Command::FinishUpgrade(Formats::NEWEST));
        harness.register("stock").await;
        let printer = json!({"name": "printer", "delivery": {"mode": "pull"}});
        harness.call(Call::post("/api/v1/services/register").admin().json(&printer)).await.expect(201);
        harness.call(Call::put("/api/v1/topics/orders").admin()).await.expect(201);
        harness
    }

    /// Sends a message from `shop` with these further fields.
    pub async fn send(&self, query: &str, fields: Value) -> TestResponse {
        let mut body = json!({"sender_service": "shop", "message_type": "t", "content": 1});
        body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        self.call(Call::post(&format!("/api/v1/messages{query}")).admin().json(&body)).await
    }

    /// A node joins the cluster, or starts again. The first is node 1.
    pub fn admit(&self, node: u64, version: &str) {
        let admit = Command::Admit {
            node: (node == 1).then_some(NodeId(1)),
            incarnation: u128::from(node),
            raft_addr: format!("127.0.0.1:{}", 8_299 + node).into(),
            rest_url: format!("http://127.0.0.1:{}", 8_199 + node).into(),
            version: version.into(),
        };
        let reply = self.fakes.control.apply(RequestId(Uuid::nil()), admit).reply;
        assert!(matches!(reply, Reply::Admitted(_)), "{reply:?}");
    }

    pub fn with(change: impl FnOnce(&mut Options)) -> Self {
        let keys = KeySet::default().with_secret(SECRET).unwrap();
        let verifier = Arc::new(Verifier::new(keys, Requirements::default()));
        Self::build(change, Access::Tokens(Arc::clone(&verifier)), verifier)
    }

    /// Tokens are signed by an identity provider with the keys in `jwks`, and must be for `audience`.
    pub fn with_provider(jwks: &Value, audience: &str) -> Self {
        let keys = KeySet::default().with_jwks(&jwks.to_string()).unwrap();
        let demands = Requirements { audience: Some(audience.to_owned()), ..Requirements::default() };
        let verifier = Arc::new(Verifier::new(keys, demands));
        Self::build(|_| {}, Access::Tokens(Arc::clone(&verifier)), verifier)
    }

    /// No call needs a token.
    pub fn open() -> Self {
        let verifier = Arc::new(Verifier::new(KeySet::default(), Requirements::default()));
        Self::build(|_| {}, Access::open(), verifier)
    }

    fn build(change: impl FnOnce(&mut Options), access: Access, verifier: Arc<Verifier>) -> Self {
        let fakes = Fakes::default();
        let mut options = Options { deadline: Duration::from_millis(300), ..Options::default() };
        change(&mut options);
        let options = Reloadable::from(options);
        let urls: hub_api::UrlPolicy = Arc::new(|url| {
            if url.contains("169.254.") { Err("leads to a metadata address".into()) } else { Ok(()) }
        });
        let consumers = Arc::new(FakeConsumers(fakes.store.clone()));
        let stats = Recorder::new(fakes.clock.clone());
        let hub = Hub::new(Ports {
            stats: stats.clone(),
            node_stats: Arc::new(FakeNodeStats(stats.clone())),
            consumer_queue: consumers.clone(),
            watcher: consumers.clone(),
            consumers,
            store: fakes.store.clone(),
            audit: fakes.store.clone(),
            transactions: fakes.store.clone(),
            transaction_notifier: fakes.notifier.clone(),
            cache: fakes.cache.clone(),
            control_copy: Arc::new(hub_core::port::NoCopy),
            control: fakes.control.clone(),
            view: fakes.control.subscribe(),
            cluster: fakes.cluster.clone(),
            health: fakes.health.clone(),
            breakers: fakes.breakers.clone(),
            peer_breakers: fakes.neighbours.clone(),
            heartbeats: fakes.heartbeats.clone(),
            backups: fakes.backups.clone(),
            direct: fakes.direct.clone(),
            clock: fakes.clock.clone(),
            ids: Arc::new(FakeIds::default()),
            urls,
            access,
            tracer: None,
            registry: prometheus::Registry::new(),
            options: options.clone(),
        })
        .unwrap();
        Self { router: router(Arc::clone(&hub)), hub, fakes, verifier, options, stats }
    }

    /// Calls, and checks the response against the document.
    pub async fn call(&self, call: Call) -> TestResponse {
        let method = call.method.clone();
        let path = call.path.clone();
        let answer = self.raw(call).await;
        check(&method, &path, &answer);
        answer
    }

    /// Makes a call without checking the response against the document.
    pub async fn raw(&self, call: Call) -> TestResponse {
        let mut request = Request::builder().method(call.method).uri(&call.path).body(call.body).unwrap();
        *request.headers_mut() = call.headers;
        request.headers_mut().entry("host").or_insert("hub".parse().unwrap());
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        TestResponse { status: parts.status, headers: parts.headers, bytes }
    }

    /// A harness in which the push service `stock` is registered.
    pub async fn with_stock() -> Self {
        let harness = Self::new();
        harness.register("stock").await;
        harness
    }

    /// What an operator gets for this path, which must be a success.
    pub async fn read(&self, path: &str) -> Value {
        self.call(Call::get(path).admin()).await.expect(200).json()
    }

    /// Changes the control state without the API.
    pub fn apply(&self, command: Command) -> Reply {
        self.fakes.control.apply(RequestId(Uuid::nil()), command).reply
    }

    /// Registers a service at a plain address.
    pub async fn register(&self, name: &str) {
        let body = json!({"name": name, "url": format!("http://{name}.test:9000")});
        let answer = self.call(Call::post("/api/v1/services/register").admin().json(&body)).await;
        assert!(answer.status.is_success(), "{}", answer.text());
    }
}

fn check(method: &Method, path: &str, answer: &TestResponse) {
    let path = path.split('?').next().unwrap();
    let operation = &template(path)[method.as_str().to_lowercase()];
    assert!(operation.is_object(), "{method} {path} is not documented");
    let status = answer.status.as_u16();
    let documented = &operation["responses"][status.to_string()];
    assert!(documented.is_object(), "{method} {path}: {status} is not documented: {}", answer.text());
    assert_eq!(answer.header("hub-node"), Some("1"));
    assert!(answer.header("x-request-id").is_some());
    if status >= 400 {
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
        let problem = answer.json();
        assert_eq!(problem["status"], status);
        let code = problem["code"].as_str().unwrap();
        let codes = documented["description"].as_str().unwrap();
        assert!(codes.contains(code), "{method} {path}: {code} is not documented");
        assert_eq!(problem["type"], format!("urn:message-hub:problem:{code}"));
        assert_eq!(problem["instance"], path);
        assert_eq!(problem["trace_id"].as_str().unwrap().len(), 32);
    }
    let Some(content) = documented["content"].as_object() else {
        assert!(answer.bytes.is_empty(), "{method} {path}: a body is not documented");
        return;
    };
    let kind = answer.header("content-type").unwrap();
    let (_, media) = content
        .iter()
        .find(|(documented, _)| kind.starts_with(documented.as_str()))
        .unwrap_or_else(|| panic!("{method} {path}: {kind} is not documented"));
    if kind.contains("json") {
        let schema =
            with_components(&DOCUMENT, media.get("x-exact-schema").unwrap_or_else(|| &media["schema"]));
        let validator = jsonschema::validator_for(&schema).unwrap();
        if let Err(error) = validator.validate(&answer.json()) {
            panic!("{method} {path}: {error} at {}: {}", error.instance_path(), answer.text());
        }
    }
}

/// The document's item for a path. Literal segments take precedence over parameters.
fn template(path: &str) -> &'static Value {
    let segments: Vec<&str> = path.split('/').collect();
    let fits = |template: &&String| {
        let parts: Vec<&str> = template.split('/').collect();
        parts.len() == segments.len()
            && parts.iter().zip(&segments).all(|(part, segment)| part.starts_with('{') || part == segment)
    };
    let paths = DOCUMENT["paths"].as_object().unwrap();
    let best = paths.keys().filter(fits).min_by_key(|template| template.matches('{').count());
    &paths[best.unwrap_or_else(|| panic!("{path} is not documented"))]
}
