//! The measurements of a comparison.

use std::time::Duration;

use super::CompareOptions;
use super::figure::Figure;
use crate::bench::{
    BacklogOptions, Error, FailoverOptions, IsolationOptions, Subject, SubjectOptions, TransactionsOptions,
};

const CLIENTS: usize = 64;
const CONTENT_BYTES: usize = 256;
const WARM_UP: Duration = Duration::from_secs(1);
/// How long to wait for further deliveries after the last one. Longer than a circuit breaker stays open.
const QUIET: Duration = Duration::from_secs(150);
/// Leaders that fail in each round.
const KILLS: usize = 4;

/// One measurement, and the figures that are taken from it.
pub(super) struct Trial {
    pub(super) name: &'static str,
    pub(super) nodes: usize,
    pub(super) store: Store,
    pub(super) work: Work,
    pub(super) figures: &'static [Figure],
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

pub(super) enum Work {
    Steady(SubjectOptions),
    Transactions(TransactionsOptions),
    Failover(FailoverOptions),
    Backlog(BacklogOptions),
    Isolation(IsolationOptions),
    Idle(Duration),
}

impl Work {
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
    const fn new(name: &'static str, nodes: usize, work: Work, figures: &'static [Figure]) -> Self {
        Self { name, nodes, store: Store::BuiltIn, work, figures, etcd_clients: None }
    }
}

/// The trials that the options ask for, and have the servers for.
pub(super) fn chosen(options: &CompareOptions) -> Result<Vec<Trial>, Error> {
    let messages = SubjectOptions {
        subject: Subject::Messages,
        clients: CLIENTS,
        duration: options.duration,
        warm_up: WARM_UP,
        rate: None,
        content_bytes: CONTENT_BYTES,
        deliver: true,
        quiet: QUIET,
        lose_one: false,
    };
    let mut trials: Vec<Trial> = [one_node(messages, options), three_nodes(messages), faults(options)]
        .into_iter()
        .chain(options.database.as_ref().map(|_| on_servers(messages)))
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

fn one_node(messages: SubjectOptions, options: &CompareOptions) -> Vec<Trial> {
    use Figure::{Bytes, Delivered, Memory, PageP95, Processor, Rate, RateKept};
    let steady = |name, work, figures| Trial::new(name, 1, Work::Steady(work), figures);
    let of = |subject| SubjectOptions { subject, ..messages };
    let backlog = BacklogOptions {
        up_to: options.backlog,
        step: options.backlog,
        probe: options.duration,
        clients: CLIENTS,
        content_bytes: CONTENT_BYTES,
        quiet: QUIET,
    };
    let batches = of(Subject::Batch(100));
    vec![
        steady("one node, messages", messages, &[Delivered, Bytes]),
        steady("one node, 200 messages a second", SubjectOptions { rate: Some(200.0), ..messages }, &[Bytes]),
        steady("one node, messages in batches of 100", batches, &[Rate, Delivered]),
        steady("one node, batches without deliveries", SubjectOptions { deliver: false, ..batches }, &[Rate]),
        steady("one node, each message read back", of(Subject::ReadBack), &[Rate]),
        Trial::new("one node, a backlog", 1, Work::Backlog(backlog), &[RateKept, PageP95, Delivered]),
        Trial::new("one node, idle", 1, Work::Idle(options.duration), &[Memory, Processor]),
    ]
}

fn three_nodes(messages: SubjectOptions) -> Vec<Trial> {
    use Figure::{AcceptP99, Delivered, DeliveryP95, Rate};
    let steady = |name, work, figures| Trial::new(name, 3, Work::Steady(work), figures);
    let beside_etcd = |name, work: SubjectOptions| Trial {
        etcd_clients: Some(work.clients),
        ..steady(name, work, &[Rate])
    };
    let control = |clients| SubjectOptions { subject: Subject::Control, clients, ..messages };
    let calm = SubjectOptions { rate: Some(200.0), ..messages };
    let reads = SubjectOptions { subject: Subject::Reads { stale: false }, ..messages };
    let transactions = Work::Transactions(TransactionsOptions {
        clients: CLIENTS,
        duration: messages.duration,
        warm_up: WARM_UP,
        rate: None,
        quiet: QUIET,
        lose_one: false,
    });
    vec![
        beside_etcd(
            "three nodes, messages without deliveries",
            SubjectOptions { deliver: false, ..messages },
        ),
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
    use Figure::{GapMax, GapP50, OthersBefore, OthersDuring};
    let pause = Duration::from_millis(500);
    let failover =
        |freeze| Work::Failover(FailoverOptions { kills: KILLS, control: true, freeze, pause, quiet: QUIET });
    let isolation = Work::Isolation(IsolationOptions {
        clients: 40,
        rate: 500.0,
        rounds: 3,
        round: options.duration,
        content_bytes: CONTENT_BYTES,
        receiver: options.receiver,
        quiet: QUIET,
    });
    vec![
        Trial::new("no writes after the leader's process dies", 3, failover(false), &[GapP50, GapMax]),
        Trial::new("no writes after the leader hangs", 3, failover(true), &[GapP50]),
        Trial::new("one of ten targets hangs", 3, isolation, &[OthersBefore, OthersDuring]),
    ]
}

fn on_servers(messages: SubjectOptions) -> Vec<Trial> {
    use Figure::{AcceptP99, Delivered, DeliveryP95, Rate};
    let on = |store, name, work, figures| Trial { store, ..Trial::new(name, 1, Work::Steady(work), figures) };
    let calm = SubjectOptions { rate: Some(200.0), ..messages };
    let batches = SubjectOptions { subject: Subject::Batch(100), ..messages };
    vec![
        on(Store::Postgres, "PostgreSQL, messages", messages, &[Delivered]),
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
            programs: Vec::new(),
            etcd: None,
            database: None,
            rabbitmq: None,
            only: only.iter().map(|text| (*text).to_owned()).collect(),
            rounds: 1,
            duration: Duration::from_secs(1),
            backlog: 1,
            data: None,
            receiver: [127, 0, 0, 1].into(),
        }
    }

    fn stores(options: &CompareOptions) -> Vec<Store> {
        let mut stores: Vec<Store> = chosen(options).unwrap().iter().map(|trial| trial.store).collect();
        stores.dedup();
        stores
    }

    #[test]
    fn a_server_is_measured_only_if_it_is_given() {
        assert_eq!(stores(&options(&[])), [Store::BuiltIn]);
        let postgres = CompareOptions { database: Some("postgres://db".into()), ..options(&[]) };
        assert_eq!(stores(&postgres).last(), Some(&Store::Postgres));
        let both = CompareOptions { rabbitmq: Some("amqp://broker".into()), ..postgres };
        assert_eq!(stores(&both).last(), Some(&Store::RabbitMq));
    }

    #[test]
    fn trials_are_chosen_by_a_part_of_their_name() {
        let trials = chosen(&options(&[" Idle", "backlog"])).unwrap();
        let names: Vec<&str> = trials.iter().map(|trial| trial.name).collect();
        assert_eq!(names, ["one node, a backlog", "one node, idle"]);
    }

    #[test]
    fn a_name_that_matches_nothing_is_refused_with_those_that_do() {
        let error = chosen(&options(&["idle", "bakclog"])).err().unwrap().to_string();
        assert!(error.contains("\"bakclog\"") && error.contains("one node, a backlog"), "{error}");
    }
}
