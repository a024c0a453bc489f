//! Metrics of the API: typed handles, registered once, with bounded labels.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use axum::http::{Method, StatusCode};
use hub_core::access::AccessMode;
use hub_core::id::ServiceName;
use hub_core::stats::Outboxes;
use parking_lot::RwLock;
use prometheus::{
    Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry,
    register_histogram_vec_with_registry, register_int_counter_vec_with_registry,
    register_int_counter_with_registry, register_int_gauge_vec_with_registry,
    register_int_gauge_with_registry,
};

/// Upper bounds in seconds: from a response served from memory to one that waited for its deadline.
const BUCKETS: &[f64] =
    &[0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0];

pub struct Metrics {
    pub in_flight: IntGauge,
    pub connections: IntGauge,
    /// Bytes of request bodies that were read.
    pub body_bytes: IntCounter,
    pub accepted: IntCounter,
    /// Messages that had been accepted before, with the same key.
    pub replayed: IntCounter,
    pub refused: IntCounter,
    /// Requests whose token is signed with `OTHER_SECRET_KEY`.
    pub other_key_requests: IntCounter,
    /// Signals that came after their saga had begun to compensate.
    pub late_signals: IntCounter,
    outboxes: IntGaugeVec,
    /// The services that have a series in `outboxes`.
    outbox_labels: RwLock<HashSet<ServiceName>>,
    denials: IntCounterVec,
    requests: IntCounterVec,
    seconds: HistogramVec,
    rejected: IntCounterVec,
    rate_limited: IntCounterVec,
    waits: IntCounterVec,
    series: RwLock<HashMap<String, HashMap<SeriesKey, Arc<Series>>>>,
}

/// Method and status.
type SeriesKey = (&'static str, u16);

/// The two series of one route, method and status.
struct Series {
    count: IntCounter,
    seconds: Histogram,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// When metrics of these names are registered already.
    pub fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let messages = register_int_counter_vec_with_registry!(
            "hub_messages_sent_total",
            "Messages sent to this node, by result: accepted, replayed or refused",
            &["result"],
            registry
        )?;
        let metrics = Self {
            in_flight: register_int_gauge_with_registry!(
                "hub_http_requests_in_flight",
                "HTTP requests in progress",
                registry
            )?,
            connections: register_int_gauge_with_registry!(
                "hub_http_connections",
                "Open client connections",
                registry
            )?,
            body_bytes: register_int_counter_with_registry!(
                "hub_http_request_body_bytes_total",
                "Bytes read from HTTP request bodies",
                registry
            )?,
            accepted: messages.with_label_values(&["accepted"]),
            replayed: messages.with_label_values(&["replayed"]),
            refused: messages.with_label_values(&["refused"]),
            requests: register_int_counter_vec_with_registry!(
                "hub_http_requests_total",
                "HTTP requests answered, by route, method and status",
                &["route", "method", "status"],
                registry
            )?,
            seconds: register_histogram_vec_with_registry!(
                "hub_http_request_seconds",
                "Time from an HTTP request's headers to its response, in seconds, by route and method",
                &["route", "method"],
                BUCKETS.to_vec(),
                registry
            )?,
            rejected: register_int_counter_vec_with_registry!(
                "hub_http_rejected_total",
                "Requests rejected and connections closed, by reason",
                &["reason"],
                registry
            )?,
            rate_limited: register_int_counter_vec_with_registry!(
                "hub_messages_rate_limited_total",
                "Messages refused by a rate limit, by limit: caller or target",
                &["limit"],
                registry
            )?,
            waits: register_int_counter_vec_with_registry!(
                "hub_message_waits_total",
                "Requests that waited for the end of a message, by result: ended or timed_out",
                &["result"],
                registry
            )?,
            other_key_requests: register_int_counter_with_registry!(
                "hub_auth_other_key_requests_total",
                "Requests whose token is signed with OTHER_SECRET_KEY",
                registry
            )?,
            late_signals: register_int_counter_with_registry!(
                "hub_saga_late_signals_total",
                "Signals that were refused because their saga had begun to compensate",
                registry
            )?,
            denials: register_int_counter_vec_with_registry!(
                "hub_access_denials_total",
                "What access rules have not allowed, by mode: enforce or report",
                &["mode"],
                registry
            )?,
            outboxes: register_int_gauge_vec_with_registry!(
                "hub_service_outbox_unhealthy",
                "1 if the outbox is stuck or shared, or its relays fail or are silent, by service",
                &["service"],
                registry
            )?,
            outbox_labels: RwLock::default(),
            series: RwLock::default(),
        };

        for mode in AccessMode::ALL {
            metrics.denials.with_label_values(&[mode.into_str()]);
        }
        for limit in ["caller", "target"] {
            metrics.rate_limited(limit, 0);
        }
        Ok(metrics)
    }

    /// Counts an answered request. `route` is a route's template, never a path.
    pub fn observe_request(&self, route: &str, method: &Method, status: StatusCode, seconds: f64) {
        let key = (method_label(method), status.as_u16());
        let cached = {
            let series = self.series.read();
            series.get(route).and_then(|by_status| by_status.get(&key)).cloned()
        };
        let series = cached.unwrap_or_else(|| self.open(route, key));
        series.count.inc();
        series.seconds.observe(seconds);
    }

    /// Shows these outboxes, and no others.
    pub fn set_outboxes(&self, outboxes: &Outboxes) {
        let mut shown = HashSet::new();
        for (service, outbox) in outboxes.iter() {
            self.outboxes.with_label_values(&[service.as_str()]).set(outbox.needs_operator().into());
            shown.insert(service.clone());
        }

        let mut labels = self.outbox_labels.write();
        for gone in labels.difference(&shown) {
            // It fails only for a series that does not exist.
            let _ = self.outboxes.remove_label_values(&[gone.as_str()]);
        }
        *labels = shown;
    }

    /// Counts a rejected request or connection.
    pub fn rejected(&self, reason: &'static str) {
        self.rejected.with_label_values(&[reason]).inc();
    }

    /// Counts something that an access rule does not allow.
    pub fn denied(&self, mode: AccessMode) {
        self.denials.with_label_values(&[mode.into_str()]).inc();
    }

    /// Counts messages refused by this limit.
    pub fn rate_limited(&self, limit: &'static str, messages: u32) {
        self.rate_limited.with_label_values(&[limit]).inc_by(messages.into());
    }

    /// Counts a request that has waited for the end of a message.
    pub fn waited(&self, has_ended: bool) {
        self.waits.with_label_values(&[if has_ended { "ended" } else { "timed_out" }]).inc();
    }

    fn open(&self, route: &str, key: SeriesKey) -> Arc<Series> {
        let (method, status) = key;
        let series = Arc::new(Series {
            count: self.requests.with_label_values(&[route, method, &status.to_string()]),
            seconds: self.seconds.with_label_values(&[route, method]),
        });
        let mut all = self.series.write();
        all.entry(route.to_owned()).or_default().insert(key, Arc::clone(&series));
        series
    }
}

/// A method as a label. Unusual methods are `OTHER`, so that callers cannot create labels.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::HEAD => "HEAD",
        Method::OPTIONS => "OPTIONS",
        Method::PATCH => "PATCH",
        _ => "OTHER",
    }
}
