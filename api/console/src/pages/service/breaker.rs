//! When the circuit breaker of a service opened and closed, and why.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::breaker::BreakerEvent;

use super::ServicePage;
use crate::{text, time};

const MAX_CHANGES: usize = 10;

#[derive(Template)]
#[template(path = "service/breaker.html")]
pub(super) struct BreakerChanges<'a> {
    name: &'a str,
    /// Newest first.
    changes: Vec<&'a BreakerEvent>,
}

impl HtmlSafe for BreakerChanges<'_> {}

impl<'a> BreakerChanges<'a> {
    /// While a service is down, the hub tries it again and again. Only the last of these tries is listed, so
    /// that the page still shows when the trouble began.
    pub(super) fn new(page: &'a ServicePage) -> Self {
        let is_try = |event: &BreakerEvent| event.to == "open" && event.from == "half_open";
        let mut changes: Vec<&BreakerEvent> = Vec::new();
        for event in page.events.iter().flat_map(|events| &events.items) {
            let is_repeated = is_try(event) && changes.last().is_some_and(|newer| is_try(newer));
            if event.why != "probe_granted" && !is_repeated {
                changes.push(event);
            }
        }
        changes.truncate(MAX_CHANGES);
        Self { name: &page.name, changes }
    }

    fn describe(&self, change: &BreakerEvent) -> String {
        let name = self.name;
        let mode = match change.mode.as_deref() {
            Some("auto") => "to decide by itself",
            Some("forced_open") => "to stay open",
            Some("forced_closed") => "to stay closed",
            Some("observe") => "only to observe",
            _ => "",
        };

        match change.why.as_str() {
            "votes" => {
                let nodes = text::plural(change.unhealthy, "node", "nodes");
                format!(
                    "Opened: calls to {name} failed, as {} {nodes} reported",
                    text::count(change.unhealthy)
                )
            }
            "would_open" => format!("Would have opened: calls to {name} failed"),
            "probes_succeeded" => format!("Closed: {name} works again"),
            "probe_failed" => format!("Stayed open: the hub tried {name} again, and it failed"),
            "probe_throttled" => format!("Stayed open: {name} asked for a pause"),
            "lease_ended" => format!("Stayed open: the hub tried {name} again, and got no result"),
            "mode_set" => format!("Set {mode}"),
            "mode_ended" => format!("No longer set {mode}"),
            "reset" => "Closed by hand, to try again".to_owned(),
            "configured" => "Got other settings".to_owned(),
            other => text::words(other),
        }
    }
}

fn tone(change: &BreakerEvent) -> &'static str {
    match (&change.mode, change.to.as_str()) {
        (None, "open") => "bad",
        (None, "closed") => "good",
        _ => "",
    }
}
