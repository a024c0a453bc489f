//! Stores the messages that announce the ends of sagas. A new leader stores them again for all ended sagas in
//! the control state, and the store recognises their ids.

use hub_core::message::NewMessage;
use hub_core::port::AcceptMode;
use hub_core::saga::{Saga, Sagas};
use hub_core::time::Timestamp;
use tokio::sync::Mutex;

use crate::worker::driver::{Ports, StepError, retry};

/// Most messages in one write. Each can have about 150 KiB.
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
        let mut registry = self.ports.registry.clone();
        registry.mark_changed();

        while registry.changed().await.is_ok() {
            retry("store the end messages of sagas", || self.catch_up()).await;
        }
    }

    /// Stores the end messages of all sagas that have ended by now.
    pub(super) async fn catch_up(&self) -> Result<(), StepError> {
        let mut announced = self.announced.lock().await;
        let current = {
            let state = self.ports.registry.borrow();
            AnnouncedSagas { sagas: state.sagas.clone(), rewound_at: state.database.rewound_at }
        };
        if announced.rewound_at != current.rewound_at {
            announced.sagas = Sagas::default();
        }

        let changed = current.sagas.ended_since(&announced.sagas);
        let messages: Vec<_> = changed.filter_map(|saga| self.message(saga)).collect();
        if !messages.is_empty() {
            self.ports.await_copy().await;
        }
        for batch in messages.chunks(BATCH_SIZE) {
            self.store(batch).await?;
        }

        *announced = current;
        Ok(())
    }

    fn message(&self, saga: &Saga) -> Option<NewMessage> {
        let target = &saga.definition.on_end.as_ref()?.target;
        saga.end_message(self.ports.clock.now(), self.ports.max_age(target))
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
