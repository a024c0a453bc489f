//! Random calls of a worker, two manifests and an operator, against a plain model of who has decided what.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_types::service::{ServiceSettings, Setting, SettingsPatch};
use proptest::prelude::*;

use super::test_log::{apply_checked, upgraded};
use super::*;
use crate::access::{AllowedSender, RuleField, RuleValues};
use crate::id::{InstanceId, ScheduleName, ServiceName};
use crate::message::Template;
use crate::ownership::{Change, Owner, Resource, Update};
use crate::registry::{DeliveryMode, Instance, Registration};
use crate::schedule::{ScheduleField, ScheduleValues, ScheduledMessage, Timing};
use crate::time::Timestamp;
use crate::topic::{SubscriptionField, SubscriptionValues};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    /// Its timeout, and the weight of its instance.
    Service,
    /// Its type, and its region.
    Subscription,
    /// Its interval, and its content.
    Schedule,
    /// Its sender, and its subscriber.
    Rule,
}

const TARGETS: [Target; 4] = [Target::Service, Target::Subscription, Target::Schedule, Target::Rule];

#[derive(Clone, Copy, Debug)]
struct Caller {
    owner: Owner,
    label: Option<&'static str>,
}

const WORKER: Caller = Caller { owner: Owner::Registration, label: None };
const SHOP: Caller = Caller { owner: Owner::Manifest, label: Some("shop") };
const WAREHOUSE: Caller = Caller { owner: Owner::Manifest, label: Some("warehouse") };
const OPERATOR: Caller = Caller { owner: Owner::Operator, label: None };

/// The two fields of a target, each with a number from 1 to 9.
type Values = [Option<u8>; 2];

#[derive(Clone, Copy, Debug)]
enum Call {
    /// An operator changes only the named fields. The others replace all their values.
    Set(Caller, Target, Values),
    /// An operator gives one field back.
    Unset(Target, usize),
    Remove(Caller, Target),
    /// The worker removes its instance.
    Leave,
}

fn stock() -> ServiceName {
    "stock".parse().unwrap()
}

fn sales() -> ServiceName {
    "sales".parse().unwrap()
}

fn nightly() -> ScheduleName {
    "nightly".parse().unwrap()
}

fn instance() -> InstanceId {
    "a".parse().unwrap()
}

fn service_command(caller: Caller, change: SettingsChange, weight: WeightChange) -> Command {
    Command::UpdateService(Box::new(ServiceUpdate {
        change,
        instances: vec![(instance(), "http://a.test".into(), weight)],
        label: caller.label.map(Arc::from),
        ..ServiceUpdate::new(stock(), caller.owner, format!("whsec_{:032}", 1).into())
    }))
}

/// The update for a call. `values` makes the values of the target, and `fields` are their names.
fn update<T: Resource>(
    call: Call,
    values: impl Fn(Values) -> T,
    fields: [T::Field; 2],
) -> Update<T, T::Field> {
    let (caller, change) = match call {
        Call::Set(caller, _, given) if caller.owner == Owner::Operator => {
            (caller, Change::Patch { set: values(given), unset: Vec::new() })
        }
        Call::Set(caller, _, given) => (caller, Change::Replace(values(given))),
        Call::Unset(_, field) => {
            (OPERATOR, Change::Patch { set: T::default(), unset: vec![fields[field].clone()] })
        }
        Call::Remove(caller, _) => (caller, Change::Remove),
        Call::Leave => unreachable!("only a service has instances"),
    };
    Update { label: caller.label.map(Arc::from), ..Update::new(caller.owner, change) }
}

fn command(call: Call) -> Command {
    let list = |number: Option<u8>| number.map(|number| vec![format!("n{number}")]);
    match call {
        Call::Leave => Command::OwnChange {
            service: stock(),
            revisions: None,
            change: ServiceChange::DeregisterInstance { instance: instance() },
        },
        Call::Set(caller, Target::Service, [timeout, weight]) => {
            let mut set = ServiceSettings::default();
            set.delivery.timeout_ms = timeout.map(|number| u32::from(number) * 100);
            let (change, left_out) = match caller.owner {
                Owner::Operator => (
                    SettingsChange::Patch(SettingsPatch { set, ..SettingsPatch::default() }),
                    WeightChange::Keep,
                ),
                _ => (SettingsChange::Replace(set), WeightChange::Unset),
            };
            service_command(
                caller,
                change,
                weight.map_or(left_out, |weight| WeightChange::Set(weight.into())),
            )
        }
        Call::Unset(Target::Service, 0) => {
            let patch = SettingsPatch { unset: [Setting::Timeout].into(), ..SettingsPatch::default() };
            service_command(OPERATOR, SettingsChange::Patch(patch), WeightChange::Keep)
        }
        Call::Unset(Target::Service, _) => {
            service_command(OPERATOR, SettingsChange::Keep, WeightChange::Unset)
        }
        Call::Remove(Caller { owner, label }, Target::Service) => match owner {
            Owner::Registration => Command::OwnDeregister { service: stock(), force: false, revision: None },
            Owner::Manifest => {
                Command::Prune { service: stock(), label: label.map(Arc::from), force: false, revision: None }
            }
            Owner::Operator => Command::Deregister { service: stock(), force: false },
        },
        _ if target(call) == Target::Subscription => {
            let values = |[types, region]: Values| SubscriptionValues {
                subscribed: true,
                message_types: list(types),
                metadata: list(region).map(|values| ("region".to_owned(), values)).into_iter().collect(),
            };
            let region = SubscriptionField::Metadata { name: "region".to_owned() };
            let update = update(call, values, [SubscriptionField::MessageTypes, region]);
            let update = SubscriptionUpdate { topic: sales(), service: stock(), update, backfill: None };
            Command::UpdateSubscription(Box::new(update))
        }
        _ if target(call) == Target::Schedule => {
            let values = |[seconds, content]: Values| ScheduleValues {
                timing: seconds.map(|seconds| Timing::Every { seconds: seconds.into() }),
                message: content.map(|content| ScheduledMessage {
                    template: Template::new(stock(), stock(), "tick", &content.to_string()),
                    is_publication: false,
                }),
                ..ScheduleValues::default()
            };
            let update = update(call, values, [ScheduleField::Timing, ScheduleField::Message]);
            let update =
                ScheduleUpdate { name: nightly(), only_sender: None, date: Timestamp::EPOCH, update };
            Command::UpdateSchedule(Box::new(update))
        }
        _ => {
            let sender = |number| AllowedSender { service: format!("n{number}"), message_types: None };
            let values = |[senders, subscribers]: Values| RuleValues {
                senders: senders.map(|number| vec![sender(number)]),
                subscribers: list(subscribers),
                mode: None,
            };
            let update = update(call, values, [RuleField::Senders, RuleField::Subscribers]);
            Command::UpdateRule(Box::new(RuleUpdate { name: sales(), update }))
        }
    }
}

const fn target(call: Call) -> Target {
    match call {
        Call::Set(_, target, _) | Call::Unset(target, _) | Call::Remove(_, target) => target,
        Call::Leave => Target::Service,
    }
}

/// The values that the hub works with; `None` if the target does not exist.
fn observe(state: &State, target: Target) -> Option<Values> {
    let number = |text: &str| text.trim_start_matches('n').parse::<u8>().unwrap();
    Some(match target {
        Target::Service => {
            let service = state.services.get(&stock())?;
            let weight = service.instances.get(&instance())?.weight;
            let timeout = Some(service.delivery.timeout_ms / 100).filter(|number| *number < 10);
            let weight = Some(weight).filter(|weight| *weight != Instance::DEFAULT_WEIGHT);
            [
                timeout.map(|number| number.try_into().unwrap()),
                weight.map(|weight| weight.try_into().unwrap()),
            ]
        }
        Target::Subscription => {
            let filters = state.subscription(&sales(), &stock())?;
            let region = filters.metadata.get("region").map(|values| number(&values[0]));
            [filters.message_types.first().map(|text| number(text)), region]
        }
        Target::Schedule => {
            let definition = &state.schedules.get(&nightly())?.definition;
            let Timing::Every { seconds } = definition.timing else { panic!("nobody sets a cron") };
            [Some(seconds.try_into().unwrap()), Some(number(&definition.message.content))]
        }
        Target::Rule => {
            let rule = state.access.0.get(&sales())?;
            let sender = rule.senders.as_ref().map(|senders| number(&senders[0].service));
            [sender, rule.subscribers.as_ref().map(|names| number(&names[0]))]
        }
    })
}

/// What each owner has decided, by the calls that the hub has accepted.
#[derive(Default)]
struct Model {
    decided: BTreeMap<(Target, Owner), Values>,
    labels: BTreeMap<Target, &'static str>,
    is_registered: bool,
    has_instance: bool,
}

impl Model {
    /// Whether a manifest would change what carries another label.
    fn is_foreign(&self, call: Call) -> bool {
        let (Call::Set(Caller { label: Some(own), .. }, ..)
        | Call::Remove(Caller { label: Some(own), .. }, _)) = call
        else {
            return false;
        };
        let is_others = |target| self.labels.get(&target).is_some_and(|label| *label != own);
        is_others(target(call))
            || (matches!(call, Call::Remove(_, Target::Service)) && is_others(Target::Subscription))
    }

    fn accept(&mut self, call: Call) {
        match call {
            Call::Set(Caller { owner, label }, target, given) => {
                let own = self.decided.entry((target, owner)).or_default();
                *own =
                    if owner == Owner::Operator { [given[0].or(own[0]), given[1].or(own[1])] } else { given };
                self.labels.extend(label.map(|label| (target, label)));
            }
            Call::Unset(target, field) => self.forget(target, Owner::Operator, field),
            Call::Leave => self.forget(Target::Service, Owner::Registration, 1),
            Call::Remove(Caller { owner, .. }, target) => {
                let is_removed =
                    |one| one == target || (one, target) == (Target::Subscription, Target::Service);
                let gives_back = owner == Owner::Manifest && target != Target::Service;
                self.decided
                    .retain(|(one, by), _| !is_removed(*one) || *by > owner || (gives_back && *by < owner));
                self.labels.retain(|one, _| !is_removed(*one) || owner == Owner::Registration);
            }
        }

        if target(call) == Target::Service {
            self.is_registered = !matches!(call, Call::Remove(..));
            self.has_instance = matches!(call, Call::Set(..) | Call::Unset(..));
        }
    }

    fn forget(&mut self, target: Target, owner: Owner, field: usize) {
        self.decided.entry((target, owner)).and_modify(|own| own[field] = None);
    }

    /// The value of the highest owner for each field; `None` if the target should not exist.
    fn expected(&self, target: Target) -> Option<Values> {
        let highest_first = || self.decided.iter().rev().filter(|((one, _), _)| *one == target);
        let values = [0, 1].map(|field| highest_first().find_map(|(_, own)| own[field]));

        let exists = match target {
            Target::Service => self.has_instance,
            Target::Subscription => self.is_registered && highest_first().next().is_some(),
            Target::Schedule => values.iter().all(Option::is_some),
            Target::Rule => values.iter().any(Option::is_some),
        };
        exists.then_some(values)
    }
}

/// Makes the calls with the commands that `to_command` gives, and compares after each.
fn run(calls: &[Call], to_command: fn(Call) -> Command) -> Result<(), TestCaseError> {
    let mut machine = upgraded();
    let topic = Registration::new(sales(), DeliveryMode::Topic, format!("whsec_{:032}", 1).into());
    apply_checked(&mut machine, Command::Register(Box::new(topic)));

    let mut model = Model::default();
    for &call in calls {
        let is_refused = matches!(apply_checked(&mut machine, to_command(call)), Reply::Refused(_));
        prop_assert!(is_refused || !model.is_foreign(call), "{call:?} has changed another manifest's");

        // What a worker or a manifest repeats must not fail because of a higher owner.
        if let Call::Set(Caller { owner: Owner::Registration | Owner::Manifest, .. }, target, _) = call {
            let lacks_service = target == Target::Subscription && !model.is_registered;
            prop_assert_eq!(is_refused, model.is_foreign(call) || lacks_service, "{:?}", call);
        }

        if !is_refused {
            model.accept(call);
        }
        for target in TARGETS {
            prop_assert_eq!(
                observe(machine.state(), target),
                model.expected(target),
                "{:?} after {:?}",
                target,
                call
            );
        }
    }
    Ok(())
}

fn calls() -> impl Strategy<Value = Call> {
    let caller = || prop::sample::select(&[WORKER, WORKER, SHOP, WAREHOUSE, OPERATOR][..]);
    let target = || prop::sample::select(&TARGETS[..]);
    let value = || prop::option::of(1..10_u8);

    let set =
        (caller(), target(), value(), value()).prop_map(|(caller, target, first, second)| match target {
            // No service sets a rule. A whole rule needs one field, and a whole schedule both.
            Target::Rule if caller.owner == Owner::Registration => {
                Call::Set(OPERATOR, target, [first, second])
            }
            Target::Rule if caller.owner == Owner::Manifest => {
                Call::Set(caller, target, [first.or(Some(1)), second])
            }
            Target::Schedule if caller.owner != Owner::Operator => {
                Call::Set(caller, target, [first.or(Some(1)), second.or(Some(1))])
            }
            _ => Call::Set(caller, target, [first, second]),
        });
    let remove = (caller(), target()).prop_map(|(caller, target)| match (caller.owner, target) {
        (Owner::Registration, Target::Rule) => Call::Leave,
        _ => Call::Remove(caller, target),
    });
    let unset = (target(), 0..2_usize).prop_map(|(target, field)| Call::Unset(target, field));
    prop_oneof![6 => set, 3 => remove, 1 => unset]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_call_changes_what_a_higher_owner_or_another_manifest_has_set(calls in prop::collection::vec(calls(), 1..50)) {
        run(&calls, command)?;
    }
}

#[test]
fn the_model_catches_a_worker_that_acts_as_an_operator() {
    let calls =
        [Call::Set(SHOP, Target::Schedule, [Some(2); 2]), Call::Set(WORKER, Target::Schedule, [Some(5); 2])];
    let as_operator = |call| match call {
        Call::Set(Caller { owner: Owner::Registration, .. }, target, values) => {
            command(Call::Set(OPERATOR, target, values))
        }
        other => command(other),
    };

    assert!(run(&calls, command).is_ok());
    assert!(run(&calls, as_operator).is_err());
}
