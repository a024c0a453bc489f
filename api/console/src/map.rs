//! The map of who talks to whom: what is on it, who is affected by a failure, and where each box and arrow
//! goes.

use std::collections::{BTreeMap, BTreeSet};

use dagre::graph::{Graph, GraphOptions};
use dagre::layout::types::LabelPos;
use dagre::{EdgeLabel, GraphLabel, LayoutOptions, NodeLabel, Point, RankDir};
use hub_types::stats::{FlowStats, ServiceStats, TrafficStats};

use crate::text::shorten;

/// More than this cannot be read.
const MAX_NODES: usize = 16;
const MAX_EDGES: usize = 24;
const MAX_LABEL_CHARS: usize = 22;

/// Sizes in pixels.
const CHAR_WIDTH: f64 = 8.5;
const MIN_NODE_WIDTH: f64 = 164.0;
const NODE_HEIGHT: f64 = 46.0;
const MAX_THICKNESS: f64 = 7.0;
const ARROWHEAD_LENGTH: f64 = 10.0;
const LABEL_WIDTH: f64 = 76.0;
const LABEL_HEIGHT: f64 = 18.0;
/// The arrow from a service to itself, above its box.
const LOOP_WIDTH: f64 = 108.0;
const LOOP_HEIGHT: f64 = 26.0;

pub(crate) struct ServiceMap<'a> {
    pub(crate) width: f64,
    pub(crate) height: f64,
    pub(crate) nodes: Vec<Node<'a>>,
    pub(crate) edges: Vec<Edge<'a>>,
    /// Each target whose failure is critical, with the services whose messages do not reach it.
    pub(crate) failures: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

pub(crate) struct Node<'a> {
    pub(crate) name: &'a str,
    pub(crate) label: String,
    pub(crate) mode: Option<&'a str>,
    /// `failing`, `paused`, `unpolled`, `errors`, `affected`, or empty.
    pub(crate) state: &'static str,
    /// `None` if it has received nothing.
    pub(crate) traffic: Option<&'a TrafficStats>,
    /// The centre.
    pub(crate) x: f64,
    pub(crate) y: f64,
    pub(crate) width: f64,
    pub(crate) height: f64,
}

pub(crate) struct Edge<'a> {
    pub(crate) flow: &'a FlowStats,
    pub(crate) is_from_topic: bool,
    pub(crate) thickness: f64,
    /// For SVG.
    pub(crate) path: String,
    /// The centre of its label.
    pub(crate) x: f64,
    pub(crate) y: f64,
}

/// The map of as many of the first flows as fit; `None` without flows.
pub(crate) fn layout<'a>(flows: &'a [FlowStats], services: &'a [ServiceStats]) -> Option<ServiceMap<'a>> {
    let topics: BTreeSet<&str> = services
        .iter()
        .filter(|service| service.mode.as_deref() == Some("topic"))
        .map(|service| service.name.as_str())
        .collect();
    let critical: BTreeSet<&str> = services
        .iter()
        .filter(|service| service.severity.as_deref() == Some("critical"))
        .map(|service| service.name.as_str())
        .collect();
    let failures = failures(flows, &topics, &critical);

    let (names, shown) = select(flows);
    let fastest = shown.iter().map(|flow| flow.traffic.rate).reduce(f64::max)?.max(f64::EPSILON);
    let graph = arrange(&names, &shown);

    let node = |name: &'a str| {
        let service = services.iter().find(|service| service.name.as_str() == name);
        let place = graph.node(name)?;
        let state = if failures.contains_key(name) {
            "failing"
        } else if service.is_some_and(|service| service.paused) {
            "paused"
        } else if service.is_some_and(|service| service.unpolled_since.is_some()) {
            "unpolled"
        } else if flows.iter().any(|flow| flow.target.as_str() == name && flow.severity.is_some()) {
            "errors"
        } else if failures.values().any(|senders| senders.contains(name)) {
            "affected"
        } else {
            ""
        };
        Some(Node {
            name,
            label: shorten(name, MAX_LABEL_CHARS),
            mode: service.and_then(|service| service.mode.as_deref()),
            state,
            traffic: service.map(|service| &service.traffic).filter(|traffic| traffic.accepted > 0),
            x: place.x?,
            y: place.y?,
            width: place.width,
            height: NODE_HEIGHT,
        })
    };

    let edge = |flow: &'a FlowStats| {
        let (sender, target) = (flow.sender.as_str(), flow.target.as_str());
        let (path, x, y) = if sender == target {
            self_loop(graph.node(sender)?)?
        } else {
            let place = graph.edge(sender, target, None)?;
            (curve(&route(graph.node(sender)?, &place.points, graph.node(target)?)?)?, place.x?, place.y?)
        };

        // The root keeps slow flows apart beside a fast one.
        let thickness = (MAX_THICKNESS * (flow.traffic.rate / fastest).sqrt()).max(1.5);
        Some(Edge { flow, is_from_topic: topics.contains(sender), thickness, path, x, y })
    };

    let size = graph.graph_label::<GraphLabel>()?;
    Some(ServiceMap {
        width: size.width,
        height: size.height,
        nodes: all_names(flows, services).into_iter().filter_map(node).collect(),
        edges: shown.into_iter().filter_map(edge).collect(),
        failures,
    })
}

/// A manager gets no figures of other teams' services, but the map needs a box at each end of an arrow.
fn all_names<'a>(flows: &'a [FlowStats], services: &'a [ServiceStats]) -> Vec<&'a str> {
    let mut names: Vec<&str> = services.iter().map(|service| service.name.as_str()).collect();
    for flow in flows {
        if !names.contains(&flow.sender.as_str()) {
            names.push(flow.sender.as_str());
        }
    }
    names
}

fn failures<'a>(
    flows: &'a [FlowStats],
    topics: &BTreeSet<&str>,
    critical: &BTreeSet<&str>,
) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut failures = BTreeMap::<_, BTreeSet<_>>::new();
    for flow in flows.iter().filter(|flow| flow.severity.is_some() && critical.contains(flow.target.as_str()))
    {
        let affected = failures.entry(flow.target.as_str()).or_default();
        if flow.sender == flow.target {
            continue;
        }

        if !topics.contains(flow.sender.as_str()) {
            affected.insert(flow.sender.as_str());
        } else if flow.traffic.rate > 0.0 {
            affected.extend(
                flows
                    .iter()
                    .filter(|publisher| publisher.target == flow.sender)
                    .map(|publisher| publisher.sender.as_str()),
            );
        }
    }
    failures
}

/// The boxes and arrows that fit. They are sorted by name, so that the map stays in place when rates change.
fn select(flows: &[FlowStats]) -> (BTreeSet<&str>, Vec<&FlowStats>) {
    let mut names = BTreeSet::new();
    let mut shown = Vec::new();
    for flow in flows {
        let ends = BTreeSet::from([flow.sender.as_str(), flow.target.as_str()]);
        if shown.len() < MAX_EDGES && names.union(&ends).count() <= MAX_NODES {
            names.extend(ends);
            shown.push(flow);
        }
    }
    shown.sort_by_key(|flow| (&flow.sender, &flow.target));
    (names, shown)
}

fn arrange(names: &BTreeSet<&str>, flows: &[&FlowStats]) -> Graph<NodeLabel, EdgeLabel> {
    let mut graph = Graph::with_options(GraphOptions { directed: true, multigraph: true, compound: true });
    for name in names {
        let width = (CHAR_WIDTH * (name.len().min(MAX_LABEL_CHARS) + 3) as f64).max(MIN_NODE_WIDTH);

        // The room for a loop is also kept below, so that the box stays in the middle.
        let has_loop = flows.iter().any(|flow| flow.sender.as_str() == *name && flow.target == flow.sender);
        let height = NODE_HEIGHT + if has_loop { 2.0 * LOOP_HEIGHT + LABEL_HEIGHT } else { 0.0 };
        graph.set_node(*name, Some(NodeLabel { width, height, ..NodeLabel::default() }));
    }

    for flow in flows.iter().filter(|flow| flow.sender != flow.target) {
        let label = EdgeLabel {
            width: LABEL_WIDTH,
            height: LABEL_HEIGHT,
            labelpos: LabelPos::Center,
            ..EdgeLabel::default()
        };
        graph.set_edge(flow.sender.as_str(), flow.target.as_str(), Some(label), None);
    }
    let options = LayoutOptions {
        rankdir: RankDir::LR,
        nodesep: 18.0,
        edgesep: 10.0,
        ranksep: 72.0,
        marginx: 16.0,
        marginy: 16.0,
        ..LayoutOptions::default()
    };
    dagre::layout(&mut graph, Some(options));
    graph
}

/// The points of an arrow, with its ends at the sides of the boxes.
fn route(sender: &NodeLabel, points: &[Point], target: &NodeLabel) -> Option<Vec<Point>> {
    let [start, bends @ .., end] = points else { return None };
    let side = |node: &NodeLabel, border: &Point, towards: &Point, gap: f64| {
        Some(Point::new(
            node.x? + (node.width / 2.0 + gap).copysign(towards.x - node.x?),
            node.y? + (border.y - node.y?) * NODE_HEIGHT / node.height / 2.0,
        ))
    };
    Some(
        [
            &[side(sender, start, bends.first()?, 0.0)?],
            bends,
            &[side(target, end, bends.last()?, ARROWHEAD_LENGTH)?],
        ]
        .concat(),
    )
}

/// The path that leaves the top of a box and returns to it, and the centre of its label.
fn self_loop(node: &NodeLabel) -> Option<(String, f64, f64)> {
    let (x, bottom) = (node.x?, node.y? - NODE_HEIGHT / 2.0);
    let (left, right, top) = (x - LOOP_WIDTH / 2.0, x + LOOP_WIDTH / 2.0, bottom - LOOP_HEIGHT);
    let (bend, end) = (top + 10.0, bottom - ARROWHEAD_LENGTH);

    let path = format!(
        "M{right:.1},{bottom:.1} V{bend:.1} q0,-10 -10,-10 H{:.1} q-10,0 -10,10 V{end:.1}",
        left + 10.0
    );
    Some((path, x, top))
}

/// A smooth path through all points, which is level at each of them.
fn curve(points: &[Point]) -> Option<String> {
    let start = points.first()?;
    let segments = points.iter().zip(&points[1..]).map(|(from, to)| {
        let middle = from.x.midpoint(to.x);
        format!(" C{middle:.1},{:.1} {middle:.1},{y:.1} {:.1},{y:.1}", from.y, to.x, y = to.y)
    });
    Some(format!("M{:.1},{:.1}{}", start.x, start.y, segments.collect::<String>()))
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::{from_value, json};

    use super::*;
    use crate::tests::fixtures;

    fn flow(sender: impl ToString, target: impl ToString, failing: bool) -> FlowStats {
        let mut flow = fixtures::flow(&sender.to_string(), &target.to_string());
        flow["traffic"]["rate"] = json!(1.0);
        flow["severity"] = json!(failing.then_some("critical"));
        from_value(flow).unwrap()
    }

    fn service(name: impl ToString, severity: Option<&str>) -> ServiceStats {
        from_value(fixtures::service_stats(json!({"name": name.to_string(), "severity": severity}))).unwrap()
    }

    #[test]
    fn a_failure_affects_direct_senders_and_the_publishers_of_a_topic() {
        let flows = [
            flow("shop", "stock", true),
            flow("news", "stock", true),
            flow("blog", "news", false),
            flow("news", "mail", false),
            flow("bank", "shop", false),
        ];
        let found = failures(&flows, &["news"].into(), &["stock"].into());
        assert_eq!(found, [("stock", ["blog", "shop"].into())].into());
    }

    #[test]
    fn a_few_errors_are_no_outage() {
        let flows = [flow("shop", "stock", true)];
        let states = |severity| {
            let services = [service("shop", None), service("stock", Some(severity))];
            let map = layout(&flows, &services).unwrap();
            map.nodes.iter().map(|node| node.state).collect::<Vec<_>>()
        };

        assert_eq!(states("warning"), ["", "errors"]);
        assert_eq!(states("critical"), ["affected", "failing"]);
    }

    #[test]
    fn the_arrow_of_a_service_to_itself_lies_above_its_box() {
        let flows = [flow("shop", "shop", false)];
        let services = [service("shop", None)];

        let map = layout(&flows, &services).unwrap();

        let (node, edge) = (&map.nodes[0], &map.edges[0]);
        assert!(edge.y > LABEL_HEIGHT / 2.0 && edge.y + LABEL_HEIGHT / 2.0 < node.y - node.height / 2.0);
    }

    #[test]
    fn any_graph_gets_a_bounded_map_whose_boxes_do_not_overlap() {
        for seed in 0..100 {
            let mut random = SmallRng::seed_from_u64(seed);
            let count = random.random_range(1..30);
            let pairs: BTreeSet<_> = (0..random.random_range(1..40))
                .map(|_| (random.random_range(0..count), random.random_range(0..count)))
                .collect();
            let flows: Vec<_> =
                pairs.into_iter().map(|(sender, target)| flow(sender, target, false)).collect();
            let services: Vec<_> = (0..count).map(|number| service(number, None)).collect();
            let map = layout(&flows, &services).unwrap();
            assert!(map.nodes.len() <= MAX_NODES && map.edges.len() == select(&flows).1.len(), "seed {seed}");
            assert!(map.edges.iter().all(|edge| !edge.path.contains("NaN")), "seed {seed}");
            for (index, one) in map.nodes.iter().enumerate() {
                let is_apart = |other: &Node<'_>| {
                    (one.x - other.x).abs() >= one.width || (one.y - other.y).abs() >= one.height
                };
                assert!(
                    map.nodes[..index].iter().all(is_apart) && one.x < map.width && one.y < map.height,
                    "seed {seed}"
                );
            }
        }
    }
}
