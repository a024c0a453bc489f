//! Which flows of a target get no message at the moment.

use std::collections::HashMap;

use imbl::OrdSet;

use super::{FlowCounts, FlowKey, TenantKey};

/// What restricts the tenants of a target. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowRules {
    /// The most claims that one tenant may hold in the whole cluster.
    pub tenant_limit: Option<u32>,
    /// The tenants that this node has paused.
    pub paused: OrdSet<TenantKey>,
}

impl FlowRules {
    /// Whether a due message may have to be skipped, so that no claim can go by due times alone.
    #[must_use]
    pub fn is_restrictive(&self) -> bool {
        self.tenant_limit.is_some() || !self.paused.is_empty()
    }

    /// Whether the tenant of this flow is paused.
    #[must_use]
    pub fn is_paused(&self, flow: FlowKey) -> bool {
        flow.tenant().is_some_and(|tenant| self.paused.contains(&tenant))
    }
}

/// The flows whose tenants are paused, or at their limit.
#[derive(Debug)]
pub struct HeldBack<'a> {
    pub(super) rules: &'a FlowRules,
    /// Empty without a limit.
    claim_counts: HashMap<TenantKey, u64>,
}

impl<'a> HeldBack<'a> {
    /// `claim_counts` are all those of the target.
    #[must_use]
    pub fn new(rules: &'a FlowRules, claim_counts: &FlowCounts) -> Self {
        let mut held_back = Self { rules, claim_counts: HashMap::new() };
        claim_counts.iter().for_each(|(flow, count)| held_back.add_claims(flow, count));
        held_back
    }

    /// Whether this flow is one of them.
    #[must_use]
    pub fn contains(&self, flow: FlowKey) -> bool {
        self.rules.is_paused(flow) || self.room(flow) == 0
    }

    /// How many more claims the limit allows this flow.
    #[must_use]
    pub fn room(&self, flow: FlowKey) -> u32 {
        let Some((limit, tenant)) = self.rules.tenant_limit.zip(flow.tenant()) else { return u32::MAX };

        let held = self.claim_counts.get(&tenant).copied().unwrap_or(0);
        limit.saturating_sub(u32::try_from(held).unwrap_or(u32::MAX))
    }

    /// Counts new claims of a flow.
    pub fn add_claims(&mut self, flow: FlowKey, count: u64) {
        if let Some(tenant) = flow.tenant().filter(|_| self.rules.tenant_limit.is_some()) {
            *self.claim_counts.entry(tenant).or_default() += count;
        }
    }
}
