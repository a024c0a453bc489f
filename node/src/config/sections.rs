//! Every setting, with its default and what it does.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hub_core::backlog::{BacklogLimits, BacklogSize};
use hub_core::breaker;
use hub_core::control::State;
use hub_core::formats::Formats;
use hub_core::history::HistoryLimit;
use hub_outbound::Proxies;
use hub_storage::rabbitmq::Prefix;
use hub_storage::sqlite::DiskLimit;
use hub_telemetry::Settings;
use hub_tls::{Files, Mode};
use ipnet::IpNet;
use uuid::Uuid;

use super::caller::CallerMapping;
use super::enums::{LogFormat, RaftProfile};
use super::issuers::{Grants, Issuers};
use super::level::LogLevel;
use super::schema::settings;
use super::value::{ByteSize, HostPort, Seconds, Secret};
use super::web_origin::WebOrigin;

settings! {
    /// This process.
    node: Node {
        /// The data folder: identity, logs, snapshots and database. Each node needs its own.
        data: PathBuf = "message-hub-data",
        /// How long a stopping node still takes requests after `/readyz` has turned to 503, so that load
        /// balancers notice.
        drain_delay: Duration = reload "1s",
        /// How long a stopping node may take to finish deliveries and requests, and to hand over its
        /// leaderships. Then it stops at once.
        drain_limit: Duration = reload "30s",
    }

    /// The REST interface.
    rest: Rest {
        /// Address and port to listen on.
        listen: SocketAddr = "127.0.0.1:8200",
        /// A second port on the address of `listen`. If it is taken, the node starts without it. 0: none.
        extra_port: u16 = "0",
        /// Base URL at which clients and other nodes reach this node. Derived from `listen` when empty.
        advertise: Option<String> = "",
        /// Limit on open connections. Others wait to be accepted. Empty: 8,192, or fewer if the system allows
        /// few open files.
        max_connections: Option<usize> = reload "",
        /// Limit on requests at a time. Others get 503 at once.
        max_in_flight: usize = reload "4096",
        /// A request's header must arrive within this time.
        header_timeout: Duration = reload "10s",
        /// A request's body must arrive within this time.
        body_timeout: Duration = reload "30s",
        /// How long a request may take if it sets no deadline of its own.
        request_timeout: Duration = reload "10s",
        /// Serve `/metrics` without a token.
        open_metrics: bool = reload "true",
        /// Serve `/docs` and `/openapi.json` without a token.
        open_docs: bool = reload "true",
        /// Web pages that may call this node from a browser (CORS), such as `https://console.example.com`.
        /// They send a token of their own. Empty: none but the node's.
        cors_origins: Vec<WebOrigin> = "",
    }

    /// The console: pages for people under `/ui`.
    ui: Ui {
        /// Serve the console.
        enabled: bool = "true",
    }

    /// Single sign-on for the console and for `message-hub login`, with OpenID Connect.
    ui_sso in "ui.sso": UiSso {
        /// The name of one of `auth.issuers`. Its `audience` is the console's client id.
        issuer: Option<String> = reload "",
        /// The address at which people open the hub, such as `https://hub.example.com`. Register it at the
        /// provider as a redirect URI, with `/ui/sso/callback` appended.
        url: Option<String> = reload "",
        /// The client's secret, unless it is a public client.
        client_secret: Option<Secret> = reload "" as "SSO_CLIENT_SECRET",
        /// The scopes to ask for besides `openid`. Some providers send groups only with the scope `groups`.
        scopes: Vec<String> = reload "profile,email",
        /// How long a session lasts. A change of a person's groups takes effect with the next one.
        session_ttl: Duration = reload "1h",
    }

    /// Encryption of the REST interface. The node reads the files again when they change.
    rest_tls in "rest.tls": RestTls {
        /// `off`: HTTP only. `allow`: HTTP and HTTPS on the same port. `require`: HTTPS only.
        mode: Mode = "off",
        /// The certificate that clients see, followed by any intermediate ones (PEM).
        cert_file: Option<PathBuf> = "",
        /// Its key (PEM), without a password.
        key_file: Option<PathBuf> = "",
    }

    /// Consensus and traffic between nodes.
    raft: Raft {
        /// Address and port to listen on for other nodes.
        listen: SocketAddr = "127.0.0.1:8300",
        /// `host:port` at which other nodes reach this node. Derived from `listen` when empty.
        advertise: Option<HostPort> = "",
        /// Heartbeat and election times: `default` (50 ms, 200-400 ms), `fast` (50 ms, 150-250 ms) or `wan`
        /// (500 ms, 2-4 s).
        profile: RaftProfile = "default",
        /// The cluster's name, the same on all its nodes. An empty node joins a cluster of this name that
        /// lacks a member. If only a cluster of another name does, the node waits and says so.
        cluster_name: Option<String> = "",
        /// Nodes of the cluster to join, `host:port` each. One that answers is enough. Without any, the node
        /// is a cluster of one.
        join: Vec<HostPort> = "",
        /// How long a starting node tries to reach the cluster that it joins or forms.
        join_timeout: Duration = "60s",
        /// Form a new cluster of this many nodes out of `peers`. The first of them in sorted order founds it.
        /// 0: do not.
        expect: u16 = "0",
        /// The nodes that form the cluster, including this one: `host:port` each, or one name that resolves
        /// to all of them.
        peers: Vec<HostPort> = "",
        /// Let the second node vote at once. A cluster of two then stops when either node stops.
        two_nodes: bool = "false",
        /// Remove a voter for good after this long without an answer, if the cluster can then bear more
        /// failures: in practice, once another node votes in its place. 0s: never.
        remove_dead_after: Duration = reload "10m",
        /// Allow unencrypted traffic between nodes on different machines.
        plain_peers: bool = "false",
        /// The secret that all nodes share, at least 32 bytes. Derived from `auth.secret_key` when empty.
        cluster_key: Option<Secret> = "" as "CLUSTER_KEY",
        /// A second key that nodes accept while you change `cluster_key`. Restart all nodes with the new key
        /// here, then with the two exchanged, then without this one.
        other_cluster_key: Option<Secret> = "" as "OTHER_CLUSTER_KEY",
        /// Limit on bytes of writes that wait for their commit in one node. Others get 503.
        max_waiting: ByteSize = reload "128MiB",
        /// Size of the log of messages that is kept for nodes that are away; at least 16MiB. A node reads it
        /// at each start. Empty: a tenth of the disk, at most 1GiB.
        log_bytes: Option<ByteSize> = "",
        /// Erased content leaves the files of a node within this time: the logs keep no older entry. A node
        /// that is away for more than two fifths of it may need a snapshot. From 10s to 30d.
        log_age: Duration = "24h",
        /// Finish an upgrade as soon as every node runs the new version. Otherwise run
        /// `message-hub cluster upgrade --finish`; until then each node can go back to the version before.
        finish_upgrades: bool = reload "false",
    }

    /// Encryption between nodes. Both sides show a certificate of the same authority. The names in it do not
    /// matter, so nodes can move. The node reads the files again when they change.
    raft_tls in "raft.tls": RaftTls {
        /// `off`: plain only. `allow`: both on the same port, and plain only if the other node cannot
        /// encrypt. `require`: encrypted only. To encrypt a running cluster, restart all nodes with `allow`,
        /// then all with `require`.
        mode: Mode = "off",
        /// This node's certificate, followed by any intermediate ones (PEM).
        cert_file: Option<PathBuf> = "",
        /// Its key (PEM), without a password.
        key_file: Option<PathBuf> = "",
        /// The authority that signed all nodes' certificates (PEM). While you replace it, put both into one
        /// file.
        ca_file: Option<PathBuf> = "",
    }

    /// Who may call the hub.
    auth: Auth {
        /// Require a token for every call. If this is off, everybody may do everything.
        enabled: bool = "true",
        /// The key that signs and checks tokens (HS256), at least 32 bytes: `openssl rand -base64 48`.
        secret_key: Option<Secret> = "" as "SECRET_KEY",
        /// A second key that tokens may be signed with, and that nodes accept, while you change `secret_key`.
        /// Restart all nodes with the new key here, then with the two exchanged, then without this one.
        other_secret_key: Option<Secret> = "" as "OTHER_SECRET_KEY",
        /// A JSON Web Key Set with public keys (RSA, P-256, P-384, Ed25519) that may also sign tokens. The
        /// node reads it again when it changes.
        jwks_file: Option<PathBuf> = "" as "JWKS_FILE",
        /// The same, from an identity provider. The node fetches it every five minutes, and soon after a
        /// token names an unknown key.
        jwks_url: Option<String> = "" as "JWKS_URL",
        /// Ask the `issuer` where its key set is, at `/.well-known/openid-configuration`.
        discover: bool = "false",
        /// Only accept tokens with this `iss`, if set.
        issuer: Option<String> = "",
        /// Only accept tokens with this `aud`. Required with `jwks_file`, `jwks_url` or `discover`. A token
        /// that `secret_key` has signed needs no `aud`.
        audience: Option<String> = "",
        /// Claims with the scopes in an identity provider's tokens: a list, or words in a string. Dots lead
        /// into objects: `realm_access.roles`.
        scope_claims: Vec<String> = "scope",
        /// The claim that names the service in an identity provider's tokens.
        service_claim: String = "sub",
        /// Whether the identity provider verifies every address. Otherwise, the claim `email` names a service
        /// only together with `email_verified: true`.
        trust_email: bool = "false",
        /// Services by the value of `service_claim`, where their names differ: `0oa1b2c3=orders`.
        services: Vec<CallerMapping> = "",
        /// Further issuers, as tables `[auth.issuers.NAME]` with `issuer` and `audience`. Their tokens have
        /// only what `grants` give them, and the settings above do not apply to them. In the environment,
        /// write JSON.
        issuers: Issuers = reload "",
        /// What their subjects and groups may do, as tables `[[auth.grants]]`. In the environment, write
        /// JSON.
        grants: Grants = reload "",
    }

    /// Limits on messages, and how long they are kept.
    messages: Messages {
        /// Largest content of a message; at most 3 MiB.
        max_content_bytes: ByteSize = reload "1MiB" as "MAX_CONTENT_BYTES",
        /// An open message older than this becomes a dead letter, unless its service says otherwise.
        max_age: Duration = reload "7d",
        /// How long ended messages are kept, except dead letters.
        retention: Duration = reload "7d",
        /// Built-in store: while its data is larger than this, the oldest ended messages go early. `auto`:
        /// two fifths of the smallest disk. 0: no limit. Empty: `auto`, but no limit in a cluster that was
        /// upgraded from 0.3.
        retention_bytes: Option<HistoryLimit> = reload "",
        /// Built-in store: how long the idempotency key of a message is remembered; 5m to 24h.
        key_retention: Duration = reload "24h",
        /// How long dead letters are kept, unless they are replayed or discarded; at least 1h. 0: forever.
        dead_letter_retention: Duration = reload "30d",
        /// Limit on content and metadata of all dead letters; at least 16MiB. At the limit, new messages for
        /// the services with the most are refused while these fail. 0: no limit.
        dead_letter_bytes: ByteSize = reload "4GiB",
        /// How long the record of what operators did is kept.
        audit_retention: Duration = reload "365d",
        /// Limit on open messages for one target. Others get 429, unless their sender or tenant has few of
        /// them.
        backlog_limit: u64 = reload "100000",
        /// Limit on bytes of open messages for one target, content and metadata. Others get 429, as with
        /// `backlog_limit`. 0: no limit.
        backlog_bytes: ByteSize = reload "1GiB",
        /// Refuse new messages for a target (429) while one that is due has waited for this long. 0: no
        /// limit.
        backlog_age: Duration = reload "3d",
        /// Limit on messages that are scheduled for later, for one target. 0: they count towards the limits
        /// of its backlog instead. Empty: 1,000,000, but 0 in a cluster that was founded before version 0.5.
        scheduled_limit: Option<u64> = reload "",
        /// Limit on their bytes, while they have a `scheduled_limit`. 0: no limit.
        scheduled_bytes: ByteSize = reload "2GiB",
        /// Take no new messages when less disk space than this is free. With PostgreSQL, the node still takes
        /// them, but lets other nodes lead.
        min_free_disk: ByteSize = reload "256MiB",
        /// The same as a percentage of the disk, 0 to 99. Lower it for a large or shared disk.
        min_free_percent: u8 = reload "5",
    }

    /// PostgreSQL as the message store. Every node takes and delivers messages, without a leader.
    postgres: Postgres {
        /// `postgres://user:password@host:5432/database`, version 13 or newer. The hub makes its tables
        /// itself. Empty: the nodes keep the messages themselves.
        url: Option<Secret> = "" as "DATABASE_URL",
        /// Connection limit of one node.
        connections: u32 = "20",
        /// The id of a database that this node may continue with although its messages were in another one. A
        /// node that finds another database, or an emptied one, refuses to start and names this id. It also
        /// allows a former primary, so remove it afterwards. With the id of an earlier cluster, it lets a new
        /// one overwrite that cluster's control state in the database.
        accept_database: Option<Uuid> = "",
    }

    /// RabbitMQ as the delivery queue in front of PostgreSQL. The messages stay in the database; the broker
    /// carries their ids.
    rabbitmq: RabbitMq {
        /// `amqp://user:password@host:5672/vhost` (`amqps://` for TLS). Empty: the database is the queue as
        /// well.
        url: Option<Secret> = "" as "RABBITMQ_URL",
        /// Certificate authorities (PEM) that may have signed an `amqps` server's certificate, besides the
        /// public ones.
        ca_file: Option<PathBuf> = "",
        /// First part of the queue names: 1 to 64 of a-z, A-Z, 0-9, `_` and `-`.
        queue_prefix: Prefix = "message-hub" as "QUEUE_PREFIX",
    }

    /// How fast senders may send, over the whole cluster. With Redis the nodes count together. Without it,
    /// each node allows its share: the limit divided by the number of live nodes. Every valid and permitted
    /// message counts, also within a batch, and so does a repeat under the same Idempotency-Key. Messages
    /// that a limit refuses (429) do not count.
    limits: Limits {
        /// Messages a second from each caller (a token's `sub`) to all targets together. 0: no limit.
        caller_per_second: u32 = reload "0",
        /// How many of them may come at once after a pause. 0: one second's worth.
        caller_burst: u32 = reload "0",
        /// Messages a second to each target from all callers together. 0: no limit.
        target_per_second: u32 = reload "0",
        /// How many of them may come at once after a pause. 0: one second's worth.
        target_burst: u32 = reload "0",
    }

    /// Redis, which the nodes share besides their store. It counts rates, has a copy of the circuit
    /// breakers, and caches finished messages for a minute after a request for them. If it is emptied or
    /// lost, no outcome changes.
    redis: Redis {
        /// `redis://USER:PASSWORD@HOST:6379/DATABASE`, or `rediss://` for TLS. Empty: none.
        url: Option<Secret> = "" as "REDIS_URL",
        /// First part of all keys. The cluster's id follows, so several clusters can share a Redis.
        prefix: String = "message-hub",
        /// How long a request waits for Redis. After that the node decides by itself for a while.
        timeout: Duration = "100ms",
        /// Certificate authorities (PEM) that may have signed a `rediss` server's certificate, instead of the
        /// public ones.
        ca_file: Option<PathBuf> = "",
    }

    /// When the circuit breaker of a service opens, unless the service has settings of its own. Give all
    /// nodes the same values: the leader's apply.
    breakers: Breakers {
        /// How long a breaker stays open the first time, in whole seconds: 1s to 1h.
        timeout: Seconds = reload "60s" as "CIRCUIT_BREAKER_TIMEOUT",
        /// How many failures in a row open a breaker.
        threshold: u32 = reload "5" as "CIRCUIT_BREAKER_THRESHOLD",
    }

    /// Transactions across services.
    transactions: Transactions {
        /// How long a transaction may stay open if it sets no time of its own, in whole seconds: 1s to 1d.
        /// Then it is rolled back.
        timeout: Seconds = reload "60s" as "TRANSACTION_TIMEOUT",
        /// Limit on open transactions in the whole cluster. Others get 429.
        max_open: u64 = reload "10000",
    }

    /// Limits on the open sagas of the whole cluster, including those that wait for a signal. Each node keeps
    /// them all in memory. A start above a limit gets 429.
    sagas: Sagas {
        /// Limit on their number.
        max_open: usize = reload "200000",
        /// Limit on their definitions, replies and signals together; 1MiB to 1GiB.
        max_open_bytes: ByteSize = reload "256MiB",
    }

    /// How messages are delivered.
    delivery: Delivery {
        /// Retries after the first attempt, 0 to 100, unless the message or its service says otherwise.
        max_retries: u8 = reload "12" as "MAX_RETRIES",
        /// Limit on deliveries at a time on one node. No service gets more than three quarters. Empty:
        /// 14,000, or fewer if the system allows few open files.
        slots: Option<u32> = reload "",
        /// Limit on content and metadata of these deliveries; at least 4MiB. No service gets more than three
        /// quarters.
        max_bytes: ByteSize = reload "64MiB",
        /// The `max_concurrency` of a registration that names none, 1 to 10,000. Empty: 10,000, or 200 in a
        /// cluster that was founded before version 0.5.
        default_max_concurrency: Option<u16> = reload "",
        /// A connection to a target must be up within this time.
        connect_timeout: Duration = reload "5s",
        /// Limit on health checks at once per node.
        health_checks: usize = reload "64",
        /// Certificate authorities (PEM) that may have signed the certificates of `https` targets and of
        /// `JWKS_URL`, besides the public ones.
        ca_file: Option<PathBuf> = "",
        /// A client certificate with its chain (PEM), for the `https` targets that ask for one. The node
        /// reads it again for each new connection to them.
        cert_file: Option<PathBuf> = "",
        /// Its key (PEM), without a password.
        key_file: Option<PathBuf> = "",
    }

    /// Addresses that deliveries and health checks may call.
    targets: Targets {
        /// Networks that may be called, such as 10.0.0.0/8. Empty: all but loopback, which you have to name
        /// (127.0.0.0/8). The hub never calls link-local and cloud metadata addresses or its own ports.
        allowed: Vec<IpNet> = reload "" as "ALLOWED_TARGETS",
    }

    /// A forward proxy for calls to services, the identity provider and the trace collector.
    proxy: Proxy {
        /// Use the settings below. Their variables, in upper or lower case, have no effect without it.
        enabled: bool = "false",
        /// The proxy for `https` URLs: `http://user:password@proxy:3128`. Empty: call them directly.
        https: Option<Secret> = "" as "HTTPS_PROXY",
        /// The same for `http` URLs.
        http: Option<Secret> = "" as "HTTP_PROXY",
        /// Domains, addresses and networks to call directly, without ports: `svc.cluster.local,10.0.0.0/8`.
        no_proxy: Vec<String> = "" as "NO_PROXY",
    }

    /// Log lines.
    log: Log {
        /// `error`, `warn`, `info`, `debug` or `trace`, also by module: `info,hub_raft=debug`.
        level: LogLevel = reload "info" as "LOG_LEVEL",
        /// `text`, `json`, or `auto`: text on a terminal, JSON elsewhere.
        format: LogFormat = "auto",
        /// Log every request except probes and metrics. Otherwise only refused and failed requests are
        /// logged, and the rest at `debug`: a busy node answers ten thousand a second.
        requests: bool = reload "false" as "LOG_REQUESTS",
    }

    /// Spans of accepted messages, deliveries and calls of participants, for an OpenTelemetry collector. Give
    /// all nodes the same values.
    tracing: Tracing {
        /// The collector, such as http://collector:4317. Empty: record nothing.
        endpoint: Option<String> = "" as "OTEL_EXPORTER_OTLP_ENDPOINT",
        /// The whole URL for spans, if it cannot be derived from `endpoint`.
        traces_endpoint: Option<String> = "" as "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
        /// `grpc` or `http/protobuf`. Empty: `http/protobuf` if the port is 4318, or the URL has a path and
        /// another port than 4317; else `grpc`.
        protocol: Option<String> = "" as "OTEL_EXPORTER_OTLP_PROTOCOL",
        /// Headers for the collector: `name=value,...`, values percent-encoded.
        headers: Option<Secret> = "" as "OTEL_EXPORTER_OTLP_HEADERS",
        /// Certificate authorities (PEM) that may have signed an `https` collector's certificate, besides the
        /// public ones.
        ca_file: Option<PathBuf> = "" as "OTEL_EXPORTER_OTLP_CERTIFICATE",
        /// Overrides `protocol`.
        traces_protocol: Option<String> = "" as "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL",
        /// Overrides `headers`.
        traces_headers: Option<Secret> = "" as "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
        /// Overrides `ca_file`.
        traces_ca_file: Option<PathBuf> = "" as "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
        /// `otlp`, or `none` to record nothing. `otlp` when empty.
        exporter: Option<String> = "" as "OTEL_TRACES_EXPORTER",
        /// `true`: record nothing.
        disabled: Option<String> = "" as "OTEL_SDK_DISABLED",
        /// The service name of the spans. `message-hub` when empty.
        service_name: Option<String> = "" as "OTEL_SERVICE_NAME",
        /// Further attributes of their origin: `name=value,...`, values percent-encoded.
        resource_attributes: Option<String> = "" as "OTEL_RESOURCE_ATTRIBUTES",
        /// Which traces are recorded: `always_on`, `always_off` or `traceidratio`, or with `parentbased_`
        /// before it, which follows the sender's decision if there is one. `parentbased_always_on` when
        /// empty.
        sampler: Option<String> = "" as "OTEL_TRACES_SAMPLER",
        /// The share of traces, 0 to 1, for `traceidratio` and `parentbased_traceidratio`.
        sampler_arg: Option<String> = "" as "OTEL_TRACES_SAMPLER_ARG",
    }
}

impl Auth {
    /// Whether tokens of an identity provider are accepted, too.
    #[must_use]
    pub const fn has_provider(&self) -> bool {
        self.jwks_file.is_some() || self.jwks_url.is_some() || self.discover
    }
}

impl Delivery {
    /// The files of the client certificate, where both are named.
    #[must_use]
    pub fn client_certificate(&self) -> Option<Files> {
        Some(Files { certificate: self.cert_file.clone()?, key: self.key_file.clone()?, authorities: None })
    }
}

impl RestTls {
    /// The files, where both are named.
    #[must_use]
    pub fn files(&self) -> Option<Files> {
        Some(Files { certificate: self.cert_file.clone()?, key: self.key_file.clone()?, authorities: None })
    }
}

impl RaftTls {
    /// The files, where all are named.
    #[must_use]
    pub fn files(&self) -> Option<Files> {
        let authorities = Some(self.ca_file.clone()?);
        Some(Files { certificate: self.cert_file.clone()?, key: self.key_file.clone()?, authorities })
    }
}

impl Breakers {
    /// What holds for services without settings of their own.
    #[must_use]
    pub fn defaults(&self) -> breaker::Config {
        let reset_timeout_s = u32::try_from(self.timeout.0.as_secs()).unwrap_or(u32::MAX);
        let blank = breaker::Config::default();
        breaker::Config {
            reset_timeout_s,
            failure_threshold: self.threshold,
            max_open_s: blank.max_open_s.max(reset_timeout_s),
            ..blank
        }
    }
}

impl Proxy {
    /// The proxies in use.
    #[must_use]
    pub fn proxies(&self) -> Proxies {
        if !self.enabled {
            return Proxies::default();
        }
        Proxies::new(
            self.http.as_ref().map(Secret::expose),
            self.https.as_ref().map(Secret::expose),
            &self.no_proxy,
        )
    }
}

impl Tracing {
    /// The setting with the collector's certificate authorities, and its file.
    #[must_use]
    pub fn authorities(&self) -> (&'static str, Option<&Path>) {
        match &self.traces_ca_file {
            Some(file) => ("tracing.traces_ca_file", Some(file)),
            None => ("tracing.ca_file", self.ca_file.as_deref()),
        }
    }

    /// The settings as [`hub_telemetry`] reads them.
    #[must_use]
    pub fn settings(&self) -> Settings<'_> {
        Settings {
            endpoint: self.endpoint.as_deref(),
            traces_endpoint: self.traces_endpoint.as_deref(),
            protocol: self.protocol.as_deref(),
            headers: self.headers.as_ref().map(Secret::expose),
            traces_protocol: self.traces_protocol.as_deref(),
            traces_headers: self.traces_headers.as_ref().map(Secret::expose),
            exporter: self.exporter.as_deref(),
            disabled: self.disabled.as_deref(),
            service_name: self.service_name.as_deref(),
            resource_attributes: self.resource_attributes.as_deref(),
            sampler: self.sampler.as_deref(),
            sampler_arg: self.sampler_arg.as_deref(),
        }
    }
}

impl Messages {
    /// The bounds of each target's backlog.
    #[must_use]
    pub fn backlog(&self) -> BacklogLimits {
        BacklogLimits {
            count: self.backlog_limit,
            bytes: if self.backlog_bytes.0 == 0 { u64::MAX } else { self.backlog_bytes.0 },
            age: (!self.backlog_age.is_zero()).then_some(self.backlog_age),
            is_for_scheduled: false,
        }
    }

    /// The limit on each target's scheduled messages, if they have one of their own in this cluster.
    #[must_use]
    pub fn scheduled(&self, state: &State) -> Option<BacklogSize> {
        const DEFAULT_LIMIT: u64 = 1_000_000;

        // The disks of an older cluster were sized without this room.
        let default = if state.founded_with >= Some(Formats::V0_5) { DEFAULT_LIMIT } else { 0 };
        let count = self.scheduled_limit.unwrap_or(default);
        let bytes = if self.scheduled_bytes.0 == 0 { u64::MAX } else { self.scheduled_bytes.0 };
        (count > 0).then_some(BacklogSize { count, bytes })
    }

    /// How long dead letters are kept; for ever if `None`.
    #[must_use]
    pub fn dead_letter_age_limit(&self) -> Option<Duration> {
        (!self.dead_letter_retention.is_zero()).then_some(self.dead_letter_retention)
    }

    /// The limit on the bytes of all dead letters, if there is one.
    #[must_use]
    pub fn dead_letter_byte_limit(&self) -> Option<u64> {
        (self.dead_letter_bytes.0 > 0).then_some(self.dead_letter_bytes.0)
    }

    /// How much of the disk stays free.
    #[must_use]
    pub const fn disk_limit(&self) -> DiskLimit {
        DiskLimit { bytes: self.min_free_disk.0, percent: self.min_free_percent }
    }
}
