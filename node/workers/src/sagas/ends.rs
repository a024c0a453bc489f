//! Stores the messages that announce the ends of sagas. A new leader stores them again for all ended sagas in
//! the control state, and the store recognises their ids.

use std::collections::HashSet;

use hub_core::message::NewMessage;
use hub_core::port::AcceptMode;
use hub_core::saga::{Saga, Sagas};
use hub_core::time::Timestamp;
use tokio::sync::Mutex;

use crate::driver::{Ports, StepError, retry};

/// Most messages in one write. Each can have about 500 KiB.
const BATCH_SIZE: usize = 50;

/// The sagas as they were when this leader had stored all their end messages.
#[derive(Default)]
struct AnnouncedSagas {
    sagas: Sagas,
    /// The database may have lost them if it has gone back in time since.
    rewound_at: Option<Timestamp>,
}

/// Stores end messages during one term of a leader.
pub(super) struct EndAnnouncer<'a> {
    ports: &'a Ports,
    announced: Mutex<AnnouncedSagas>,
}

impl<'a> EndAnnouncer<'a> {
    pub(super) fn new(ports: &'a Ports) -> Self {
        Self { ports, announced: Mutex::default() }
    }

    /// Announces each saga as soon as it ends. Returns when the node ends.
    pub(super) async fn run(&self) {
        let mut control_state = self.ports.control_state.clone();
        control_state.mark_changed();

        while control_state.changed().await.is_ok() {
            retry("store the end messages of sagas", || self.catch_up()).await;
        }
    }

    /// Stores the end messages of all sagas that have ended by now.
    pub(super) async fn catch_up(&self) -> Result<(), StepError> {
        let mut announced = self.announced.lock().await;
        let current = {
            let state = self.ports.control_state.borrow();
            AnnouncedSagas { sagas: state.sagas.clone(), rewound_at: state.database.rewound_at }
        };
        if announced.rewound_at != current.rewound_at {
            announced.sagas = Sagas::default();
        }

        // The sagas of a key start in this order. Their ids come from the clocks of different nodes.
        let mut ended: Vec<_> = current.sagas.ended_since(&announced.sagas).collect();
        ended.sort_by_key(|saga| saga.created_at);

        let messages: Vec<_> = ended.into_iter().filter_map(|saga| self.message(saga)).collect();
        if !messages.is_empty() {
            self.ports.await_copy().await;
        }
        for batch in batches(&messages) {
            self.store(batch).await?;
        }

        *announced = current;
        Ok(())
    }

    fn message(&self, saga: &Saga) -> Option<NewMessage> {
        let target = &saga.definition.on_end.as_ref()?.target;
        let formats = self.ports.control_state.borrow().formats;
        saga.end_message(self.ports.clock.now(), self.ports.max_age(target), formats)
    }

    async fn store(&self, messages: &[NewMessage]) -> Result<(), StepError> {
        let Ports { stats, store, .. } = self.ports;
        let deadline = self.ports.deadline();
        let results =
            stats.store_and_count(&**store, messages.to_vec(), AcceptMode::Always, deadline).await?;

        // In this mode a refusal is final, and must not hold up the other sagas.
        for (message, result) in messages.iter().zip(results) {
            if let Err(refusal) = result {
                tracing::error!(id = %message.id, service = %message.target, %refusal, "the end message of a saga cannot be stored");
            }
        }
        Ok(())
    }
}

/// Splits messages into writes in which no ordering key comes twice: a store may carry out a write in parts.
fn batches(mut messages: &[NewMessage]) -> impl Iterator<Item = &[NewMessage]> {
    std::iter::from_fn(move || {
        let mut keys = HashSet::new();
        let fitting = messages
            .iter()
            .take(BATCH_SIZE)
            .take_while(|message| message.ordering_key.as_deref().is_none_or(|key| keys.insert(key)))
            .count();

        let (batch, rest) = messages.split_at(fitting);
        messages = rest;
        (!batch.is_empty()).then_some(batch)
    })
}
