//! Draws the [`map`] of who talks to whom.

use askama::Template;
use askama::filters::HtmlSafe;

use super::traffic::Traffic;
use crate::map::{self, Edge, Node, ServiceMap};
use crate::viewer::Viewer;
use crate::{link, rate, text};

const MAX_FAILURES: usize = 5;
const MAX_AFFECTED: usize = 10;
/// A wider map scrolls: its text would get too small.
const MAX_FITTING_WIDTH: f64 = 1_400.0;

#[derive(Template)]
#[template(path = "parts/service_map.html")]
pub(crate) struct MapFigure<'a> {
    me: &'a Viewer,
    traffic: &'a Traffic,
    map: ServiceMap<'a>,
    /// The service that the page is about.
    focus: Option<&'a str>,
}

impl HtmlSafe for MapFigure<'_> {}

impl<'a> MapFigure<'a> {
    /// `None` without flows.
    pub(crate) fn new(me: &'a Viewer, traffic: &'a Traffic, focus: Option<&'a str>) -> Option<Self> {
        Some(Self { me, traffic, map: map::layout(&traffic.stats.flows, &traffic.stats.services)?, focus })
    }

    /// The page behind an arrow.
    fn edge_page(&self, edge: &Edge<'_>) -> String {
        let (sender, target) = (&edge.flow.sender, &edge.flow.target);
        let page = if edge.flow.denied.is_some() {
            "/access".to_owned()
        } else if edge.is_from_topic {
            format!("/messages?target_service={target}")
        } else {
            format!("/messages?target_service={target}&sender_service={sender}")
        };
        if self.me.can_open(&page) { page } else { format!("/services/{target}") }
    }

    fn edge_title(&self, edge: &Edge<'_>) -> String {
        let flow = edge.flow;
        let amount =
            format!("{} to {}: {}", flow.sender, flow.target, self.traffic.unit.amount(&flow.traffic));
        let failures = match edge_state(edge) {
            Some("failing") => Some("failing".to_owned()),
            Some("errors") => Some("some attempts fail".to_owned()),
            _ => None,
        };
        let denial = denial(edge).map(|denial| format!("{denial} by an access rule"));
        text::list([Some(amount), failures, denial].into_iter().flatten())
    }

    fn edge_label(&self, edge: &Edge<'_>) -> Option<String> {
        let traffic = &edge.flow.traffic;
        denial(edge)
            .map(str::to_owned)
            .or_else(|| (traffic.accepted > 0).then(|| self.traffic.unit.amount(traffic)))
    }

    fn node_page(&self, node: &Node<'_>) -> Option<String> {
        Some(format!("/services/{}", node.name)).filter(|page| self.me.can_open(page))
    }

    fn has_focus(&self, node: &Node<'_>) -> bool {
        self.focus == Some(node.name)
    }
}

fn denial(edge: &Edge<'_>) -> Option<&'static str> {
    match edge.flow.denied.as_deref()? {
        "enforce" => Some("refused"),
        "report" => Some("reported"),
        _ => None,
    }
}

fn edge_state(edge: &Edge<'_>) -> Option<&'static str> {
    match edge.flow.severity.as_deref() {
        Some("critical") => Some("failing"),
        Some(_) => Some("errors"),
        None => denial(edge).map(|_| "denied"),
    }
}

/// A number of messages needs more room than a rate.
const fn label_width(edge: &Edge<'_>) -> f64 {
    if rate::is_meaningful(&edge.flow.traffic) { 64.0 } else { 76.0 }
}

fn is_topic(node: &Node<'_>) -> bool {
    node.mode == Some("topic")
}

/// The state of a box, or else its kind.
fn caption<'a>(node: &Node<'a>) -> &'a str {
    match node.mode {
        _ if !node.state.is_empty() => node.state,
        Some("push") => "service",
        Some(mode @ ("pull" | "topic")) => mode,
        _ => "sender",
    }
}
