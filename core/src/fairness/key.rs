//! The numbers that stand for flows and tenants. The stores keep them, so their hashes must never change.

use std::collections::HashMap;

use crate::digest::hash_parts;
use crate::id::ServiceName;
use crate::message::{Message, NewMessage};

const TENANT_BITS: u32 = 40;
/// With the tenant's bits, a key fits into a signed 64-bit column.
const SENDER_BITS: u32 = 23;

/// A hash of a tenant's name. It is the same for all senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantKey(u64);

impl TenantKey {
    /// The key of this tenant.
    #[must_use]
    pub fn new(tenant: &str) -> Self {
        Self(nonzero_hash(tenant, TENANT_BITS))
    }
}

/// A hash of the sender in the high bits, and the [`TenantKey`] or zero in the low ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FlowKey(u64);

impl FlowKey {
    /// The one flow of all messages that were stored without a key. It has no tenant.
    pub const UNKNOWN: Self = Self(0);

    /// The key of this flow.
    #[must_use]
    pub fn new(sender: &ServiceName, tenant: Option<&str>) -> Self {
        let tenant = tenant.map_or(0, |tenant| TenantKey::new(tenant).0);
        Self((nonzero_hash(sender.as_str(), SENDER_BITS) << TENANT_BITS) | tenant)
    }

    /// Reads the number that a store keeps.
    #[must_use]
    pub const fn from_stored(number: i64) -> Self {
        Self(number.cast_unsigned())
    }

    /// The number that a store keeps. It is not negative.
    #[must_use]
    pub const fn to_stored(self) -> i64 {
        self.0.cast_signed()
    }

    /// Its tenant, if it has one.
    #[must_use]
    pub const fn tenant(self) -> Option<TenantKey> {
        match self.0 % (1 << TENANT_BITS) {
            0 => None,
            tenant => Some(TenantKey(tenant)),
        }
    }

    pub(super) const fn sender(self) -> SenderKey {
        SenderKey(self.0 >> TENANT_BITS)
    }
}

impl From<&NewMessage> for FlowKey {
    fn from(message: &NewMessage) -> Self {
        Self::new(&message.sender, message.extras.as_ref().and_then(|extras| extras.tenant.as_deref()))
    }
}

impl From<&Message> for FlowKey {
    fn from(message: &Message) -> Self {
        Self::new(&message.sender, message.tenant())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SenderKey(u64);

impl SenderKey {
    pub(super) const fn flow_of(self, tenant: TenantKey) -> FlowKey {
        FlowKey((self.0 << TENANT_BITS) | tenant.0)
    }
}

/// The hash is a cryptographic one, because customers may choose their names.
fn nonzero_hash(text: &str, bits: u32) -> u64 {
    (u64::from_be_bytes(hash_parts(&[text])) >> (u64::BITS - bits)).max(1)
}

/// A number of messages for each flow that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowCounts(HashMap<FlowKey, u64>);

impl FlowCounts {
    /// The number of this flow.
    #[must_use]
    pub fn get(&self, flow: FlowKey) -> u64 {
        self.0.get(&flow).copied().unwrap_or(0)
    }

    /// Counts more messages of a flow.
    pub fn add(&mut self, flow: FlowKey, count: u64) {
        if count > 0 {
            *self.0.entry(flow).or_default() += count;
        }
    }

    /// Counts one message less.
    pub fn remove(&mut self, flow: FlowKey) {
        match self.0.get_mut(&flow) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.0.remove(&flow)),
        }
    }

    /// The number of a tenant, over all senders.
    #[must_use]
    pub fn of_tenant(&self, tenant: TenantKey) -> u64 {
        self.iter().filter(|(flow, _)| flow.tenant() == Some(tenant)).map(|(_, count)| count).sum()
    }

    /// Whether no flow has a message.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The flows, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (FlowKey, u64)> {
        self.0.iter().map(|(flow, count)| (*flow, *count))
    }
}

impl FromIterator<(FlowKey, u64)> for FlowCounts {
    fn from_iter<I: IntoIterator<Item = (FlowKey, u64)>>(items: I) -> Self {
        let mut counts = Self::default();
        items.into_iter().for_each(|(flow, count)| counts.add(flow, count));
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(sender: &str, tenant: Option<&str>) -> FlowKey {
        FlowKey::new(&sender.parse().unwrap(), tenant)
    }

    #[test]
    fn the_stored_numbers_of_flows_never_change() {
        assert_eq!(
            [key("shop", None), key("shop", Some("acme"))].map(FlowKey::to_stored),
            [0x66a7_ae00_0000_0000, 0x66a7_ae76_c7af_4e81]
        );
    }

    #[test]
    fn a_tenant_has_the_same_key_with_every_sender() {
        let (shop, mail) = (key("shop", Some("acme")), key("mail", Some("acme")));

        assert_ne!(shop, mail);
        assert_eq!([shop.tenant(), mail.tenant()], [Some(TenantKey::new("acme")); 2]);
        assert_eq!([key("shop", None).tenant(), FlowKey::UNKNOWN.tenant()], [None; 2]);
    }
}
