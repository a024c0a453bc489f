//! The control state of a cluster with one service, for the unit tests of the calls.

use hub_core::control::{Command, Machine, Reply, State};
use hub_core::delivery::RetryPolicy;
use hub_core::id::RequestId;
use hub_core::port::{Entry, MemoryMachine, Submitted};
use hub_core::registry::{CheckKind, DeliverySettings, HealthCheck, Registration};
use hub_core::time::Timestamp;
use uuid::Uuid;

/// The address of the service's only instance, `a`.
pub(super) const STOCK_URL: &str = "http://10.0.0.1";

/// The time this many seconds after the service has registered.
pub(crate) fn at(second: i64) -> Timestamp {
    Timestamp::from_millis(1_800_000_000_000 + second * 1_000)
}

/// The state after the service `stock` has registered, and these commands have followed at their seconds.
pub(crate) fn with_stock(kind: CheckKind, commands: Vec<(i64, Command)>) -> State {
    let registration = Registration {
        name: "stock".parse().unwrap(),
        version: None,
        instances: vec![("a".parse().unwrap(), STOCK_URL.into(), 100)],
        delivery: DeliverySettings::default(),
        retry: RetryPolicy::default(),
        health_check: HealthCheck { kind, ..HealthCheck::default() },
        transactions_path: None,
        breaker: None,
        message_types: Vec::new(),
        metadata: None,
        tags: Vec::new(),
        label: None,
        fresh_secret: format!("whsec_{:032}", 1).into(),
        is_own_secret: false,
        publications_only: false,
        if_revision: None,
    };
    let register = (0, Command::Register(Box::new(registration)));
    let mut machine = Machine::default();
    for (index, (second, command)) in (1..).zip(std::iter::once(register).chain(commands)) {
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let replies = machine.apply(&Entry { index, term: 1, now: at(second), commands });
        assert!(!replies.iter().any(|reply| matches!(reply, Reply::Refused(_))), "{replies:?}");
    }
    machine.view()
}
