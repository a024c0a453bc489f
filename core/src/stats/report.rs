//! What a node reports about a period, and how reports are added up.

use std::collections::HashMap;
use std::collections::HashSet;
use std::hash::Hash;
use std::ops::AddAssign;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use strum::IntoStaticStr;

use super::{AgedRelayReport, Counts, RefusalCount};
use crate::access::Denial;
use crate::concurrency::Bottleneck;
use crate::fairness::PausedTenant;
use crate::id::ServiceName;
use crate::message::Flow;
use crate::time::Timestamp;

/// Most values of a sparkline.
const MAX_SPARKLINE_POINTS: usize = 16;

/// A period that ends with the current step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(const_into_str)]
pub enum Range {
    /// 15 minutes.
    #[default]
    #[strum(serialize = "15m")]
    QuarterHour,
    #[strum(serialize = "1h")]
    Hour,
    /// 24 hours.
    #[strum(serialize = "24h")]
    Day,
}

impl Range {
    pub const ALL: [Self; 3] = [Self::QuarterHour, Self::Hour, Self::Day];

    /// The length of one step.
    #[must_use]
    pub const fn step(self) -> Duration {
        match self {
            Self::QuarterHour | Self::Hour => Duration::from_secs(60),
            Self::Day => Duration::from_secs(1_800),
        }
    }

    #[must_use]
    pub const fn steps(self) -> usize {
        match self {
            Self::QuarterHour => 15,
            Self::Hour => 60,
            Self::Day => 48,
        }
    }

    /// How many steps make one value of a sparkline.
    #[must_use]
    pub const fn steps_per_point(self) -> usize {
        self.steps().div_ceil(MAX_SPARKLINE_POINTS)
    }

    /// The number of the step at this time, counted from the epoch.
    pub(super) fn step_at(self, time: Timestamp) -> u64 {
        time.since(Timestamp::EPOCH).as_secs() / self.step().as_secs()
    }
}

/// A request for a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The period.
    pub range: Range,
    /// The number of its first step, so that all nodes report the same steps.
    pub(super) first_step: u64,
    /// The target that the steps are about; all if `None`.
    pub target: Option<ServiceName>,
    /// Whether to leave out the steps, the flows and the denials. Nodes of version 0.4 ignore it.
    #[serde(default)]
    pub(super) without_traffic: bool,
}

impl Query {
    /// A query for the period that ends `now`.
    #[must_use]
    pub fn new(range: Range, target: Option<ServiceName>, now: Timestamp) -> Self {
        Self {
            range,
            first_step: (range.step_at(now) + 1).saturating_sub(range.steps() as u64),
            target,
            without_traffic: false,
        }
    }

    /// A query for only what holds now, whatever the period.
    pub fn current(now: Timestamp) -> Self {
        Self { without_traffic: true, ..Self::new(Range::QuarterHour, None, now) }
    }

    /// When the step with this index begins.
    #[must_use]
    pub fn start_of(&self, index: usize) -> Timestamp {
        Timestamp::EPOCH
            .plus(Duration::from_secs((self.first_step + index as u64) * self.range.step().as_secs()))
    }
}

/// One step of a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Its messages and attempts.
    pub counts: Counts,
    /// The largest backlog that was sampled.
    pub backlog: Option<u64>,
    /// The highest samples, if the query has a target. Nodes of version 0.4 leave it out.
    #[serde(default)]
    pub concurrency: Option<Concurrency>,
}

/// The deliveries to one service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Concurrency {
    /// How many are in flight.
    pub in_flight: u32,
    /// How many the adaptive limit allows.
    pub limit: u32,
}

impl AddAssign for Concurrency {
    fn add_assign(&mut self, other: Self) {
        self.in_flight += other.in_flight;
        self.limit += other.limit;
    }
}

/// The counts of one flow, or of several together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowCounts {
    /// Those of the whole period.
    pub total: Counts,
    /// Those of this minute and the last.
    pub recent: Counts,
    /// New messages over time; see [`Range::steps_per_point`].
    pub sparkline: [u64; MAX_SPARKLINE_POINTS],
}

impl AddAssign<&Self> for FlowCounts {
    fn add_assign(&mut self, other: &Self) {
        self.total += &other.total;
        self.recent += &other.recent;
        self.sparkline.iter_mut().zip(other.sparkline).for_each(|(own, other)| *own += other);
    }
}

/// The traffic of a period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The oldest first.
    pub steps: Vec<Step>,
    /// All flows, whatever the target of the query.
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    pub flows: HashMap<Flow, FlowCounts>,
    /// What access rules have not allowed. Nodes of version 0.3 leave it out.
    #[serde(default, serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    pub denials: HashMap<Denial, u64>,
    /// Whether there were more flows than a node keeps. The steps of all targets still count them.
    pub is_truncated: bool,
    /// How long ago a consumer of each service last polled this node, whatever the period. Nodes of version
    /// 0.3 leave it out. It says something only with the node's uptime, so [`Self::merge`] ignores it.
    #[serde(default)]
    pub poll_ages: Option<HashMap<ServiceName, Duration>>,
    /// How long ago an attempt for each service last succeeded, whatever the period. Nodes of version 0.5
    /// leave it out.
    #[serde(default)]
    pub delivery_ages: HashMap<ServiceName, Duration>,
    /// The same for the attempts that failed.
    #[serde(default)]
    pub failure_ages: HashMap<ServiceName, Duration>,
    /// What limits each service with waiting messages, whatever the period. Nodes of version 0.4 leave it
    /// out. Those of version 0.5 would refuse the whole report for a value that they do not know, so it is
    /// written under a name that they ignore.
    #[serde(default, rename = "limited_by", alias = "bottlenecks")]
    pub bottlenecks: Bottlenecks,
    /// The last reports of relays to this node. Nodes of version 0.4 leave it out, and [`Self::merge`]
    /// ignores it.
    #[serde(default)]
    pub relays: Option<Vec<AgedRelayReport>>,
    /// What this node has refused lately. Nodes of version 0.5 leave it out, and [`Self::merge`] ignores it.
    #[serde(default)]
    pub refusals: Vec<RefusalCount>,
    /// The tenants that this node has paused, whatever the period. Nodes of version 0.5 leave it out.
    #[serde(default)]
    pub paused_tenants: PausedTenants,
}

/// The paused tenants of each service that has any, the oldest pause first.
pub type PausedTenants = HashMap<ServiceName, Vec<PausedTenant>>;

/// What limits each service with waiting messages.
pub type Bottlenecks = HashMap<ServiceName, Bottleneck>;

/// The keys of a JSON object can only be strings.
fn to_pairs<S: Serializer>(
    map: &HashMap<impl Serialize, impl Serialize>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(map)
}

fn from_pairs<'de, D, K, V>(deserializer: D) -> Result<HashMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: Deserialize<'de> + Eq + Hash,
    V: Deserialize<'de>,
{
    Vec::<(K, V)>::deserialize(deserializer).map(HashMap::from_iter)
}

impl Report {
    /// A period without traffic.
    #[must_use]
    pub fn empty(range: Range) -> Self {
        Self { steps: vec![Step::default(); range.steps()], ..Self::default() }
    }

    /// Adds another node's report for the same query.
    pub fn merge(&mut self, other: Self) {
        for (own, other) in self.steps.iter_mut().zip(other.steps) {
            own.counts += &other.counts;
            // Each node samples the backlog of the whole cluster.
            own.backlog = own.backlog.max(other.backlog);
            if let Some(concurrency) = other.concurrency {
                *own.concurrency.get_or_insert_default() += concurrency;
            }
        }
        for (service, bottleneck) in other.bottlenecks {
            let own = self.bottlenecks.entry(service).or_insert(bottleneck);
            *own = bottleneck.max(*own);
        }
        for (service, paused) in other.paused_tenants {
            let own = self.paused_tenants.entry(service).or_default();
            own.extend(paused);
            own.sort_by_key(|pause| pause.since);

            let mut seen = HashSet::new();
            own.retain(|pause| seen.insert(pause.tenant.clone()));
        }
        for (flow, counts) in other.flows {
            *self.flows.entry(flow).or_default() += &counts;
        }
        for (denial, count) in other.denials {
            *self.denials.entry(denial).or_default() += count;
        }
        keep_newest(&mut self.delivery_ages, other.delivery_ages);
        keep_newest(&mut self.failure_ages, other.failure_ages);
        self.is_truncated |= other.is_truncated;
    }
}

fn keep_newest(ages: &mut HashMap<ServiceName, Duration>, others: HashMap<ServiceName, Duration>) {
    for (service, age) in others {
        let own = ages.entry(service).or_insert(age);
        *own = age.min(*own);
    }
}

/// A node's response to a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// How long it has been counting.
    pub uptime: Duration,
    /// The free space for its data folder, if the file system reports it.
    pub free_disk_bytes: Option<u64>,
    /// What it has counted.
    pub traffic: Report,
}
