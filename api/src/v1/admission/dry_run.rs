//! Predicts whether the store and the transactions would take admitted messages. It only reads.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use hub_core::backlog::BacklogSize;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Fingerprint, NewMessage};
use hub_core::port::{AcceptRefusal, Consistency, KeyUse, MessageStore, StoreError};
use hub_core::transaction::{Status, TransactionId};

use super::Admission;
use super::held_limit::held_refusals;
use super::repeat::{key_reused, other_tenant};
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::transaction_lookup::{self, not_active};

const BACKLOG_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The state that the messages of one request would meet, with the effects of those that were checked so far.
pub(crate) struct DryRun<'a> {
    admission: &'a Admission<'a>,
    /// What the store knows of the key of each message.
    stored_keys: HashMap<MessageId, KeyUse>,
    /// The keys of the new messages so far.
    new_keys: HashMap<&'a str, Fingerprint>,
    held_refusals: HashMap<MessageId, Problem>,
    backlogs: HashMap<&'a ServiceName, Load>,
    head_wait_times: HashMap<ServiceName, Duration>,
    active_transactions: BTreeSet<TransactionId>,
}

impl<'a> DryRun<'a> {
    /// Reads what all of these messages need.
    pub(crate) async fn begin(
        admission: &'a Admission<'a>,
        messages: &[&'a NewMessage],
    ) -> Result<Self, Problem> {
        let hub = admission.hub;
        let copies: Vec<_> = messages.iter().copied().cloned().collect();
        let held_refusals = held_refusals(hub, &copies, admission.deadline).await.map_err(read_problem)?;
        let uses = admission.find_repeats(copies).await?;
        let wait_times =
            hub.store_call(admission.deadline, hub.store.head_wait_times()).await.map_err(read_problem)?;
        Ok(Self {
            admission,
            stored_keys: messages.iter().map(|message| message.id).zip(uses).collect(),
            new_keys: HashMap::new(),
            held_refusals,
            backlogs: HashMap::new(),
            head_wait_times: wait_times.into_iter().collect(),
            active_transactions: BTreeSet::new(),
        })
    }

    /// Fails with the problem that a send of the next message would get.
    pub(crate) async fn check(&mut self, message: &'a NewMessage) -> Result<(), Problem> {
        let key = message.idempotency.as_ref();
        if let Some(key) = key
            && let Some(first) = self.new_keys.get(key.key.as_str())
        {
            return if *first == key.fingerprint { Ok(()) } else { Err(AcceptRefusal::KeyReused.into()) };
        }
        match self.stored_keys.get(&message.id) {
            Some(KeyUse::SameBody) => return Ok(()),
            Some(KeyUse::OtherBody(first, _)) => return Err(key_reused(*first)),
            Some(KeyUse::OtherTenant) => return Err(other_tenant()),
            Some(KeyUse::Unused) | None => {}
        }

        if let Some(problem) = self.held_refusals.remove(&message.id) {
            return Err(problem);
        }
        if !message.ignores_backlog_limits() {
            self.check_backlog(message).await?;
        }
        if let Some(id) = message.transaction() {
            self.check_transaction(id).await?;
        }
        self.new_keys.extend(key.map(|key| (key.key.as_str(), key.fingerprint)));
        Ok(())
    }

    /// Applies the limits without the headroom of a light sender: only the node that writes knows who is one.
    async fn check_backlog(&mut self, message: &'a NewMessage) -> Result<(), Problem> {
        let Admission { hub, deadline, now, .. } = *self.admission;
        let target = &message.target;
        let load = match self.backlogs.entry(target) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(
                hub.store_call(deadline, Load::read(&*hub.store, target)).await.map_err(read_problem)?,
            ),
        };

        let limits = hub.options.get().backlog;
        let (used, limits) = match hub.store.scheduled_limit().filter(|_| message.is_scheduled(now)) {
            Some(limit) => (&mut load.scheduled, limits.for_scheduled(limit, BacklogSize::default())),
            None => (&mut load.backlog, limits),
        };
        let age = self.head_wait_times.get(target).copied();
        if let Some(bound) = limits.exceeded_bound(used.count, used.bytes, message.bytes(), age) {
            let target = target.clone();
            return Err(AcceptRefusal::BacklogFull { target, bound, retry_after: BACKLOG_RETRY_AFTER }.into());
        }

        if message.hold.is_none() {
            *used = used.plus(BacklogSize { count: 1, bytes: message.bytes() });
        }
        Ok(())
    }

    async fn check_transaction(&mut self, id: TransactionId) -> Result<(), Problem> {
        if self.active_transactions.contains(&id) {
            return Ok(());
        }
        let Admission { hub, deadline, .. } = *self.admission;
        let status = transaction_lookup::find(hub, id, Consistency::Linearizable, deadline)
            .await?
            .transaction
            .status();
        if status != Status::Active {
            return Err(not_active(status));
        }
        self.active_transactions.insert(id);
        Ok(())
    }
}

/// The open messages of a target, by the limit that they count towards.
struct Load {
    backlog: BacklogSize,
    scheduled: BacklogSize,
}

impl Load {
    async fn read(store: &dyn MessageStore, target: &ServiceName) -> Result<Self, StoreError> {
        let scheduled = match store.scheduled_limit() {
            Some(_) => store.scheduled(target).await?,
            None => BacklogSize::default(),
        };
        Ok(Self { backlog: store.backlog(target).await?.size().minus(scheduled), scheduled })
    }
}
