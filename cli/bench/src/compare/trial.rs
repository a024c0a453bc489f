//! The measurements of a comparison.

use std::net::Ipv4Addr;
use std::time::Duration;

use hub_devtools::bench::{
    BacklogOptions, Error, FailoverOptions, IdempotencyKeys, IsolationOptions, Operation, SteadyOptions,
    TransactionsOptions,
};

use super::CompareOptions;
use super::metric::Metric;

const CLIENTS: usize = 64;
const CONTENT_BYTES: usize = 256;
const WARM_UP: Duration = Duration::from_secs(1);
/// How long to wait for further deliveries after the last one. Longer than a circuit breaker stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(150);
/// Leaders that fail in each round.
const KILLS: usize = 4;

/// One measurement, and the figures that are taken from it.
pub(super) struct Trial {
    pub(super) name: &'static str,
    pub(super) nodes: usize,
    pub(super) store: Store,
    pub(super) workload: Workload,
    pub(super) metrics: &'static [Metric],
    /// With how many clients etcd is measured beside it, if at all.
    pub(super) etcd_clients: Option<usize>,
}

/// Where the messages are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    BuiltIn,
    Postgres,
    /// PostgreSQL, while another client holds a snapshot, so that deleted rows cannot be vacuumed.
    OldSnapshot,
    /// PostgreSQL, with RabbitMQ as the queue.
    RabbitMq,
}

pub(super) enum Workload {
    Steady(SteadyOptions),
    Transactions(TransactionsOptions),
    Failover(FailoverOptions),
    Backlog(BacklogOptions),
    Isolation(IsolationOptions),
    Idle(Duration),
}

impl Workload {
    /// How many targets it needs, and whether they get deliveries from the start.
    pub(super) const fn targets(&self) -> (usize, bool) {
        match self {
            Self::Steady(steady) => (4, steady.deliver),
            Self::Transactions(_) => (2, true),
            Self::Failover(_) | Self::Idle(_) => (1, true),
            Self::Backlog(_) => (4, false),
            Self::Isolation(_) => (9, true),
        }
    }
}

impl Trial {
    const fn new(name: &'static str, nodes: usize, workload: Workload, metrics: &'static [Metric]) -> Self {
        Self { name, nodes, store: Store::BuiltIn, workload, metrics, etcd_clients: None }
    }
}

/// The trials that the options ask for, and have the servers for.
pub(super) fn select(options: &CompareOptions, has_database: bool) -> Result<Vec<Trial>, Error> {
    let messages = SteadyOptions {
        operation: Operation::Messages,
        clients: CLIENTS,
        duration: options.duration,
        warm_up: WARM_UP,
        rate: None,
        content_bytes: CONTENT_BYTES,
        keys: IdempotencyKeys::Sdk,
        deliver: true,
        idle_timeout: IDLE_TIMEOUT,
        lose_one: false,
    };
    let mut trials: Vec<Trial> = [one_node(messages, options), three_nodes(messages), faults(options)]
        .into_iter()
        .chain(has_database.then(|| on_servers(messages)))
        .flatten()
        .filter(|trial| trial.store != Store::RabbitMq || options.rabbitmq.is_some())
        .collect();
    let matches =
        |trial: &Trial, text: &String| trial.name.to_lowercase().contains(&text.trim().to_lowercase());
    if let Some(text) = options.only.iter().find(|text| !trials.iter().any(|trial| matches(trial, text))) {
        let names: Vec<&str> = trials.iter().map(|trial| trial.name).collect();
        let names = names.join("\n  ");
        return Err(Error::Usage(format!(
            "no measurement has {text:?} in its name; these can be made:\n  {names}"
        )));
    }
    trials.retain(|trial| options.only.is_empty() || options.only.iter().any(|text| matches(trial, text)));
    Ok(trials)
}

fn one_node(messages: SteadyOptions, options: &CompareOptions) -> Vec<Trial> {
    use Metric::{Bytes, Delivered, Memory, PageP95, Processor, Rate, RateKept};
    let steady = |name, work, figures| Trial::new(name, 1, Workload::Steady(work), figures);
    let of = |operation| SteadyOptions { operation, ..messages };
    let backlog = BacklogOptions {
        up_to: options.backlog,
        step: options.backlog,
        probe: options.duration,
        clients: CLIENTS,
        content_bytes: CONTENT_BYTES,
        idle_timeout: IDLE_TIMEOUT,
    };
    let batches = of(Operation::Batch(100));
    vec![
        steady("one node, messages", messages, &[Delivered, Bytes]),
        steady(
            "one node, random keys",
            SteadyOptions { keys: IdempotencyKeys::Random, ..messages },
            &[Delivered, Bytes],
        ),
        steady("one node, 200 messages a second", SteadyOptions { rate: Some(200.0), ..messages }, &[Bytes]),
        steady("one node, messages in batches of 100", batches, &[Rate, Delivered]),
        steady("one node, batches without deliveries", SteadyOptions { deliver: false, ..batches }, &[Rate]),
        steady("one node, each message read back", of(Operation::ReadBack), &[Rate]),
        Trial::new("one node, a backlog", 1, Workload::Backlog(backlog), &[RateKept, PageP95, Delivered]),
        Trial::new("one node, idle", 1, Workload::Idle(options.duration), &[Memory, Processor]),
    ]
}

fn three_nodes(messages: SteadyOptions) -> Vec<Trial> {
    use Metric::{AcceptP99, Delivered, DeliveryP95, Rate};
    let steady = |name, work, figures| Trial::new(name, 3, Workload::Steady(work), figures);
    let beside_etcd =
        |name, work: SteadyOptions| Trial { etcd_clients: Some(work.clients), ..steady(name, work, &[Rate]) };
    let control = |clients| SteadyOptions { operation: Operation::Control, clients, ..messages };
    let calm = SteadyOptions { rate: Some(200.0), ..messages };
    let reads = SteadyOptions { operation: Operation::Reads { stale: false }, ..messages };
    let transactions = Workload::Transactions(TransactionsOptions {
        clients: CLIENTS,
        duration: messages.duration,
        warm_up: WARM_UP,
        rate: None,
        idle_timeout: IDLE_TIMEOUT,
        lose_one: false,
    });
    vec![
        beside_etcd("three nodes, messages without deliveries", SteadyOptions { deliver: false, ..messages }),
        steady("three nodes, messages", messages, &[Delivered]),
        steady("three nodes, 200 messages a second", calm, &[AcceptP99, DeliveryP95]),
        beside_etcd("three nodes, registrations by one client", control(1)),
        beside_etcd("three nodes, registrations", control(CLIENTS)),
        beside_etcd("three nodes, registrations by 256 clients", control(256)),
        steady("three nodes, reads of a service", reads, &[Rate]),
        Trial::new("three nodes, transactions with two participants", 3, transactions, &[Rate]),
    ]
}

fn faults(options: &CompareOptions) -> Vec<Trial> {
    use Metric::{GapMax, GapP50, OthersBefore, OthersDuring};
    let kill_interval = Duration::from_millis(500);
    let failover = |freeze| {
        Workload::Failover(FailoverOptions {
            kills: KILLS,
            control: true,
            freeze,
            kill_interval,
            idle_timeout: IDLE_TIMEOUT,
        })
    };
    let isolation = Workload::Isolation(IsolationOptions {
        clients: 40,
        rate: 500.0,
        rounds: 3,
        round: options.duration,
        content_bytes: CONTENT_BYTES,
        receiver: Ipv4Addr::LOCALHOST.into(),
        idle_timeout: IDLE_TIMEOUT,
    });
    vec![
        Trial::new("no writes after the leader's process dies", 3, failover(false), &[GapP50, GapMax]),
        Trial::new("no writes after the leader hangs", 3, failover(true), &[GapP50]),
        Trial::new("one of ten targets hangs", 3, isolation, &[OthersBefore, OthersDuring]),
    ]
}

fn on_servers(messages: SteadyOptions) -> Vec<Trial> {
    use Metric::{AcceptP99, Delivered, DeliveryP95, Rate};
    let on =
        |store, name, work, figures| Trial { store, ..Trial::new(name, 1, Workload::Steady(work), figures) };
    let calm = SteadyOptions { rate: Some(200.0), ..messages };
    let batches = SteadyOptions { operation: Operation::Batch(100), ..messages };
    vec![
        on(Store::Postgres, "PostgreSQL, messages", messages, &[Delivered]),
        on(
            Store::Postgres,
            "PostgreSQL, random keys",
            SteadyOptions { keys: IdempotencyKeys::Random, ..messages },
            &[Delivered],
        ),
        on(Store::OldSnapshot, "PostgreSQL, messages beside an old snapshot", messages, &[Delivered]),
        on(Store::Postgres, "PostgreSQL, 200 messages a second", calm, &[AcceptP99, DeliveryP95]),
        on(Store::Postgres, "PostgreSQL, messages in batches of 100", batches, &[Rate, Delivered]),
        on(Store::RabbitMq, "PostgreSQL and RabbitMQ, messages", messages, &[Delivered]),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(only: &[&str]) -> CompareOptions {
        CompareOptions {
            against: Vec::new(),
            etcd: None,
            database: None,
            rabbitmq: None,
            only: only.iter().map(|text| (*text).to_owned()).collect(),
            rounds: 1,
            duration: Duration::from_secs(1),
            backlog: 1,
        }
    }

    fn stores(options: &CompareOptions, has_database: bool) -> Vec<Store> {
        let mut stores: Vec<Store> =
            select(options, has_database).unwrap().iter().map(|trial| trial.store).collect();
        stores.dedup();
        stores
    }

    #[test]
    fn a_server_is_measured_only_if_it_is_given() {
        assert_eq!(stores(&options(&[]), false), [Store::BuiltIn]);
        assert_eq!(stores(&options(&[]), true).last(), Some(&Store::Postgres));
        let both = CompareOptions { rabbitmq: Some("amqp://broker".into()), ..options(&[]) };
        assert_eq!(stores(&both, true).last(), Some(&Store::RabbitMq));
    }

    #[test]
    fn trials_are_chosen_by_a_part_of_their_name() {
        let trials = select(&options(&[" Idle", "backlog"]), false).unwrap();
        let names: Vec<&str> = trials.iter().map(|trial| trial.name).collect();
        assert_eq!(names, ["one node, a backlog", "one node, idle"]);
    }

    #[test]
    fn a_name_that_matches_nothing_is_refused_with_those_that_do() {
        let error = select(&options(&["idle", "bakclog"]), false).err().unwrap().to_string();
        assert!(error.contains("\"bakclog\"") && error.contains("one node, a backlog"), "{error}");
    }
}
