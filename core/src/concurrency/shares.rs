//! How the services share a resource of one node: its delivery slots, or its bytes in flight.

/// A resource, and how much of it is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    /// How much there is.
    pub capacity: u64,
    /// How much all services hold.
    pub used: u64,
    /// The number of registered services.
    pub services: u64,
}

impl Shares {
    /// The most that one service can hold.
    #[must_use]
    pub fn max_per_service(capacity: u64) -> u64 {
        (capacity * 3 / 4).max(1)
    }

    /// What each service has to itself, so that services that hang cannot shut it out: an equal part of a
    /// quarter.
    #[must_use]
    pub fn reserve(self) -> u64 {
        (self.capacity / 4 / self.services.max(1)).max(1)
    }

    /// How much more a service may take that holds `held`.
    #[must_use]
    pub fn available(self, held: u64) -> u64 {
        let Self { capacity, used, services } = self;
        let left = capacity.saturating_sub(used);
        let quarter = capacity / 4;

        let reserve = self.reserve();
        let reserves = reserve.saturating_mul(services).min(capacity / 2);
        let unreserved = left.saturating_sub(reserves);

        // A slow service would end up with all the rest. So beyond a quarter, it leaves room for the other
        // busy ones to grow.
        let for_others = used.saturating_sub(held).min(capacity / 16);
        let borrowed =
            unreserved.saturating_sub(for_others).max(unreserved.min(quarter.saturating_sub(held)));

        let most = Self::max_per_service(capacity).saturating_sub(held);
        borrowed.max(reserve.saturating_sub(held)).min(left).min(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_service_may_borrow_three_quarters() {
        let idle = Shares { capacity: 1_000, used: 0, services: 10 };
        assert_eq!(idle.available(0), 750);

        let busy = Shares { used: 750, ..idle };
        assert_eq!(busy.available(750), 0);
        assert_eq!(busy.available(0), 25, "the reserve of another service");
    }

    #[test]
    fn a_large_borrower_leaves_what_it_frees_to_a_smaller_one() {
        let shares = Shares { capacity: 1_000, used: 700 + 25, services: 10 };
        assert_eq!(shares.available(700), 0);
        assert_eq!(shares.available(25), 25);
    }

    #[test]
    fn every_service_gets_its_reserve_however_many_others_hang() {
        for (services, reserve) in [(16, 16), (121, 2), (500, 1)] {
            let mut shares = Shares { capacity: 1_024, used: 0, services };
            for _ in 1..services {
                shares.used += shares.available(0);
            }
            assert!(shares.used >= 768, "{services} services use {}", shares.used);
            assert_eq!(shares.available(0), reserve, "{services} services");
        }
    }
}
