//! Rate limits of deliveries: permits for targets that have a limit. They are bought for several deliveries at a time, so
//! that a slot can be given without waiting for anybody, and expire after a moment, so that no node hoards them.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::limit::{Ask, Demand, Fate, Key, Ruling};
use hub_core::port::{CacheError, SharedCache};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use parking_lot::{Mutex, MutexGuard};

/// How long bought permits are valid.
const GOOD_FOR: Duration = Duration::from_secs(1);
/// The pause before permits are requested again if nobody could decide.
const AGAIN: Duration = Duration::from_millis(200);

/// The permits of this node.
#[derive(Debug, Default)]
pub(super) struct Pace {
    purses: Mutex<HashMap<ServiceName, Purse>>,
}

/// What one target's deliveries may spend.
#[derive(Debug)]
struct Purse {
    /// The rate at which they were bought.
    rate: u32,
    permits: u32,
    /// Until when they are valid.
    until: Timestamp,
    /// More have been requested.
    asking: bool,
    /// There are none before this time.
    next: Timestamp,
}

/// Whether deliveries to a target may begin, or what they have to wait for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pay {
    /// This many deliveries may begin: not more than requested.
    Go(u32),
    /// Permits must be bought first.
    Buy(Ask),
    /// They are being bought: a notification follows.
    Soon,
    /// There are none before this time.
    At(Timestamp),
}

impl Pace {
    fn purses(&self) -> MutexGuard<'_, HashMap<ServiceName, Purse>> {
        self.purses.lock()
    }

    /// Spends a permit that is available. Always true if no rate is set.
    pub(super) fn spend_one(&self, service: &Service, now: Timestamp) -> bool {
        let Some(rate) = service.delivery.rate_per_second else { return true };
        let mut purses = self.purses();
        let purse = purses.get_mut(&service.name).filter(|purse| purse.rate == rate && now < purse.until);
        match purse {
            Some(purse) if purse.permits > 0 => {
                purse.permits -= 1;
                true
            }
            _ => false,
        }
    }

    /// Spends permits for up to `count` deliveries, or says how to get some.
    pub(super) fn spend(&self, service: &Service, count: u32, now: Timestamp) -> Pay {
        let Some((each_second, rate)) = service.delivery.rate_per_second.zip(service.delivery.rate()) else {
            return Pay::Go(count);
        };
        let mut purses = self.purses();
        let fresh = || Purse { rate: each_second, permits: 0, until: now, asking: false, next: now };
        let purse = purses.entry(service.name.clone()).or_insert_with(fresh);
        if purse.rate != each_second {
            *purse = Purse { asking: purse.asking, ..fresh() };
        }
        if purse.permits > 0 && now < purse.until {
            let spent = purse.permits.min(count);
            purse.permits -= spent;
            return Pay::Go(spent);
        }
        if purse.asking {
            return Pay::Soon;
        }
        if purse.next > now {
            return Pay::At(purse.next);
        }
        purse.asking = true;
        let permits = count.clamp(1, rate.burst());
        let demand = Demand { key: Key::Delivery(service.name.clone()), rate, permits };
        Pay::Buy(Ask { caller: None, targets: vec![demand], whole: true })
    }

    /// Records the answer to a request.
    pub(super) fn bought(
        &self,
        target: &ServiceName,
        permits: u32,
        ruling: Result<Ruling, CacheError>,
        now: Timestamp,
    ) {
        let mut purses = self.purses();
        let Some(purse) = purses.get_mut(target) else { return };
        purse.asking = false;
        match ruling {
            Ok(Ruling { fate: Fate::Taken, .. }) => {
                (purse.permits, purse.until, purse.next) = (permits, now.plus(GOOD_FOR), now);
            }
            Ok(Ruling { wait, .. }) => purse.next = now.plus(wait.max(Duration::from_millis(1))),
            Err(error) => {
                tracing::debug!(%error, service = %target, "permits could not be requested");
                purse.next = now.plus(AGAIN);
            }
        }
    }

    /// Returns permits that were not used: others may use them while they are valid.
    pub(super) fn put_back(&self, target: &ServiceName, count: u32) {
        if let Some(purse) = self.purses().get_mut(target) {
            purse.permits = purse.permits.saturating_add(count).min(purse.rate);
        }
    }

    /// Forgets targets that no longer have a limit, or are gone.
    pub(super) fn follow(&self, state: &State) {
        let limited = |target: &ServiceName| {
            state.services.get(target).is_some_and(|service| service.delivery.rate_per_second.is_some())
        };
        self.purses().retain(|target, _| limited(target));
    }
}

/// Requests permits for one target. Returns how many, and the answer.
pub(super) async fn buy(cache: &dyn SharedCache, ask: &Ask) -> (u32, Result<Ruling, CacheError>) {
    let count = ask.targets.first().map_or(0, |demand| demand.permits);
    let ruling = cache.take(ask).await.and_then(|verdict| {
        let ruling = verdict.targets.into_iter().next();
        ruling.ok_or_else(|| CacheError("no answer".to_owned()))
    });
    (count, ruling)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::delivery::tests::service;

    fn limited(each_second: u32) -> Service {
        let mut service = service("limited", &["http://10.0.0.1"]);
        service.delivery.rate_per_second = Some(each_second);
        service
    }

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millis(1_000_000 + millis)
    }

    fn ruling(fate: Fate, wait: u64) -> Result<Ruling, CacheError> {
        Ok(Ruling { fate, left: 0, wait: Duration::from_millis(wait), full_in: Duration::ZERO })
    }

    fn asked(pay: Pay) -> u32 {
        let Pay::Buy(ask) = pay else { panic!("{pay:?}") };
        ask.targets[0].permits
    }

    #[test]
    fn without_a_rate_nothing_is_asked() {
        let pace = Pace::default();
        let free = service("free", &["http://10.0.0.1"]);
        assert!(pace.spend_one(&free, at(0)));
        assert_eq!(pace.spend(&free, 7, at(0)), Pay::Go(7));
        assert!(pace.purses().is_empty());
    }

    #[test]
    fn permits_are_bought_once_spent_and_good_for_a_moment() {
        let pace = Pace::default();
        let target = limited(50);
        assert!(!pace.spend_one(&target, at(0)), "nothing was bought yet");
        assert_eq!(asked(pace.spend(&target, 40, at(0))), 5, "a tenth of a second's worth");
        assert_eq!(pace.spend(&target, 40, at(0)), Pay::Soon);
        pace.bought(&target.name, 5, ruling(Fate::Taken, 0), at(1));
        assert_eq!(pace.spend(&target, 3, at(2)), Pay::Go(3));
        assert!(pace.spend_one(&target, at(2)));
        pace.put_back(&target.name, 1);
        assert_eq!(pace.spend(&target, 40, at(3)), Pay::Go(2));
        assert_eq!(asked(pace.spend(&target, 2, at(4))), 2, "no more than are needed");
        pace.bought(&target.name, 2, ruling(Fate::Refused, 30), at(5));
        assert_eq!(pace.spend(&target, 2, at(6)), Pay::At(at(35)));
        assert_eq!(asked(pace.spend(&target, 2, at(35))), 2);
        pace.bought(&target.name, 2, ruling(Fate::Taken, 0), at(36));
        assert!(!pace.spend_one(&target, at(1_036)), "they were valid for a second");
        pace.bought(&target.name, 2, Err(CacheError("gone".to_owned())), at(1_040));
        assert_eq!(pace.spend(&target, 2, at(1_041)), Pay::At(at(1_240)));
    }

    #[test]
    fn another_rate_begins_anew_and_none_is_forgotten() {
        let pace = Pace::default();
        let target = limited(50);
        pace.spend(&target, 5, at(0));
        pace.bought(&target.name, 5, ruling(Fate::Taken, 0), at(0));
        assert!(!pace.spend_one(&limited(1), at(1)), "bought at another rate");
        assert_eq!(asked(pace.spend(&limited(1), 9, at(1))), 1);
        pace.follow(&State::default());
        assert!(pace.purses().is_empty());
    }
}
