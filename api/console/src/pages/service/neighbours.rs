//! The flows to a service, or from it.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::stats::FlowStats;

use super::ServicePage;
use crate::parts::traffic::{self, Traffic};
use crate::viewer::Viewer;
use crate::{link, text};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Incoming,
    Outgoing,
}

#[derive(Template)]
#[template(path = "service/neighbours.html")]
pub(super) struct Neighbours<'a> {
    me: &'a Viewer,
    name: &'a str,
    source: &'a Traffic,
    direction: Direction,
}

impl HtmlSafe for Neighbours<'_> {}

impl<'a> Neighbours<'a> {
    pub(super) fn new(page: &'a ServicePage, source: &'a Traffic, direction: Direction) -> Self {
        Self { me: &page.me, name: &page.name, source, direction }
    }

    /// The flows of a service in this direction, each with the name of its other end.
    fn flows_of(&self, name: &str) -> Vec<(&'a str, &'a FlowStats)> {
        let flows = self.source.stats.flows.iter().filter_map(|flow| {
            let (near, far) = match self.direction {
                Direction::Incoming => (&flow.target, &flow.sender),
                Direction::Outgoing => (&flow.sender, &flow.target),
            };
            (near.as_str() == name).then(|| (far.as_str(), flow))
        });
        flows.collect()
    }

    fn is_topic(&self, name: &str) -> bool {
        let mut services = self.source.stats.services.iter();
        services.any(|service| service.name.as_str() == name && service.mode.as_deref() == Some("topic"))
    }
}
