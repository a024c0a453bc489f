//! Who uses a label. What carries a label enters the export of its manifest, and can block its `--prune`.

use super::State;
use crate::id::ServiceName;

impl State {
    /// The names that carry a label: as services or topics, on their subscriptions, or on their schedules.
    pub fn label_holders<'a>(&'a self, label: &'a str) -> impl Iterator<Item = &'a ServiceName> {
        let services = self.services.values().map(|service| (&service.name, &service.label));
        let subscriptions = self.subscriptions.values().flatten().map(|(name, one)| (name, &one.label));
        let schedules =
            self.schedules.values().map(|one| (&one.definition.message.sender, &one.definition.label));

        let all = services.chain(subscriptions).chain(schedules);
        all.filter(move |(_, own)| own.as_deref() == Some(label)).map(|(name, _)| name)
    }
}
