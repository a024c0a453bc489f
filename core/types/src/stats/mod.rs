//! The bodies of the routes under `/api/v1/stats`.

mod view;

pub use view::{
    FlowStats, LimitedBy, NodeCoverage, ServiceStats, ServiceStatsPage, StatsCoverage, StatsPoint, StatsView,
    TrafficStats,
};
