//! How many waiting messages each flow has, in a queue that serves all senders in turn, and each sender's
//! tenants in turn. This is hierarchical processor sharing, so the counts are fractions.

use std::collections::HashMap;
use std::sync::Arc;

use super::{FlowId, FlowSample};
use crate::id::ServiceName;
use crate::time::Timestamp;

const MAX_SENDERS: usize = 256;
/// For each sender. The smallest tenant makes room for a new one.
const MAX_TENANTS: usize = 128;

#[derive(Clone, Debug, Default)]
pub(super) struct Shares(HashMap<ServiceName, SenderShare>);

#[derive(Clone, Debug, Default)]
struct SenderShare {
    count: f64,
    tenants: Vec<TenantShare>,
    /// The part of `count` whose tenants are too small to be listed.
    unlisted: f64,
}

#[derive(Clone, Debug)]
pub(super) struct TenantShare {
    tenant: Option<Arc<str>>,
    count: f64,
    /// Where its last message stands.
    pub(super) last: Option<Timestamp>,
}

/// The messages of a sender or a tenant, and those of the largest that it competes with.
#[derive(Clone, Copy, Default)]
pub(super) struct Standing {
    pub(super) own: f64,
    pub(super) largest: f64,
}

impl Shares {
    pub(super) fn from_sample(sample: &FlowSample) -> Self {
        let mut shares = Self::default();
        for (flow, hits) in sample.hits() {
            if sample.is_significant(hits) {
                shares.add(flow, f64::from(hits) * sample.weight());
            } else if let Some(sender) = shares.sender_mut(&flow.sender) {
                // One such hit may be chance. More of them show many small tenants.
                let count = if sender.unlisted > 0.0 { sample.weight() } else { 1.0 };
                sender.unlisted += count;
                sender.count += count;
            }
        }
        shares
    }

    pub(super) fn total(&self) -> f64 {
        self.0.values().map(|sender| sender.count).sum()
    }

    /// How many messages are served before a new one of this flow.
    pub(super) fn rank(&self, flow: &FlowId) -> f64 {
        let in_sender = self.0.get(&flow.sender).map_or(0.0, |sender| {
            let turns = sender.count_of(flow) + 1.0;
            sender.unlisted + sender.tenants.iter().map(|tenant| tenant.count.min(turns)).sum::<f64>()
        });

        let others = self.0.iter().filter(|(name, _)| **name != flow.sender);
        in_sender + others.map(|(_, other)| other.count.min(in_sender + 1.0)).sum::<f64>()
    }

    pub(super) fn among_senders(&self, flow: &FlowId) -> Standing {
        Standing {
            own: self.0.get(&flow.sender).map_or(0.0, |sender| sender.count),
            largest: self.0.values().map(|sender| sender.count).fold(0.0, f64::max),
        }
    }

    pub(super) fn among_tenants(&self, flow: &FlowId) -> Standing {
        self.0.get(&flow.sender).map_or_else(Standing::default, |sender| Standing {
            own: sender.count_of(flow),
            largest: sender.counts().fold(0.0, f64::max),
        })
    }

    /// Returns `None`, and counts nothing, if there are too many senders.
    pub(super) fn add(&mut self, flow: &FlowId, count: f64) -> Option<&mut TenantShare> {
        let sender = self.sender_mut(&flow.sender)?;
        sender.count += count;

        let index = sender
            .tenants
            .iter()
            .position(|share| share.tenant == flow.tenant)
            .unwrap_or_else(|| sender.list(flow));
        let share = sender.tenants.get_mut(index)?;
        share.count += count;
        Some(share)
    }

    /// Removes this many messages, in equal parts from all who have any.
    pub(super) fn serve(&mut self, count: f64) {
        let each = equal_part(self.0.values().map(|sender| sender.count), count);
        self.0.retain(|_, sender| sender.count > each);
        self.0.values_mut().for_each(|sender| sender.serve(each));
    }

    /// Serves messages until at most this many are left.
    pub(super) fn serve_down_to(&mut self, count: f64) {
        self.serve((self.total() - count).max(0.0));
    }

    fn sender_mut(&mut self, name: &ServiceName) -> Option<&mut SenderShare> {
        let has_room = self.0.len() < MAX_SENDERS || self.0.contains_key(name);
        has_room.then(|| self.0.entry(name.clone()).or_default())
    }
}

impl SenderShare {
    fn count_of(&self, flow: &FlowId) -> f64 {
        self.tenants.iter().find(|share| share.tenant == flow.tenant).map_or(0.0, |share| share.count)
    }

    /// The unlisted tenants count as one.
    fn counts(&self) -> impl Iterator<Item = f64> {
        self.tenants.iter().map(|share| share.count).chain([self.unlisted])
    }

    /// Lists a new tenant, and returns its index.
    fn list(&mut self, flow: &FlowId) -> usize {
        if self.tenants.len() >= MAX_TENANTS
            && let Some((smallest, _)) = self
                .tenants
                .iter()
                .enumerate()
                .min_by(|(_, one), (_, other)| one.count.total_cmp(&other.count))
        {
            self.unlisted += self.tenants.remove(smallest).count;
        }

        self.tenants.push(TenantShare { tenant: flow.tenant.clone(), count: 0.0, last: None });
        self.tenants.len() - 1
    }

    fn serve(&mut self, count: f64) {
        let each = equal_part(self.counts(), count);
        self.tenants.retain(|share| share.count > each);
        self.tenants.iter_mut().for_each(|share| share.count -= each);
        self.unlisted = (self.unlisted - each).max(0.0);
        self.count = self.counts().sum();
    }
}

/// What to take from each of `counts` to get `total`, if one that has less gives all that it has.
fn equal_part(counts: impl Iterator<Item = f64>, mut total: f64) -> f64 {
    let mut counts = Vec::from_iter(counts);
    counts.sort_by(f64::total_cmp);

    for (index, count) in counts.iter().enumerate() {
        let part = total / (counts.len() - index) as f64;
        if part < *count {
            return part;
        }
        total -= count;
    }
    f64::INFINITY
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_stays_known_among_many_tenants_in_bounded_memory() {
        let flow = |tenant: String| FlowId { sender: "shop".parse().unwrap(), tenant: Some(tenant.into()) };
        let flood = flow("flood".to_owned());
        let mut shares = Shares::default();

        for number in 0..10_000 {
            shares.add(&flow(number.to_string()), 1.0);
            shares.add(&flood, 1.0);
        }

        assert_eq!(shares.0[&flood.sender].tenants.len(), MAX_TENANTS);
        assert_eq!(shares.total() as u64, 20_000);
        assert_eq!(shares.among_tenants(&flood).own as u64, 10_000);
    }
}
