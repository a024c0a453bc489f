//! The ports: traits through which the domain reaches storage, consensus, the network and the clock.

mod audit_log;
mod backfills;
mod backups;
mod breaker;
mod breaker_projection;
mod clock;
mod cluster;
mod consumer_queue;
mod consumers;
mod control_copy;
mod delivery;
mod health;
mod markers;
mod message_replicas;
mod message_store;
mod replicator;
mod shared_cache;
mod state_machine;
mod stats;
mod tracer;
mod transaction_projection;
mod transactions;

pub use audit_log::AuditLog;
pub use backfills::{BackfillStore, HeldCopy};
pub use backups::{Backup, BackupError, BackupScope, Backups};
pub use breaker::{BreakerPeers, BreakerView, LiveBreaker, PeerWindow};
pub use breaker_projection::{BreakerProjection, BreakerSnapshot, ProjectionError};
pub use clock::{Clock, IdSource};
pub use cluster::{
    CatchUp, Check, CheckStatus, ClusterControl, ClusterError, ClusterStatus, Group, GroupStatus, NodeStatus,
    QuorumCheck, Readiness, Role, SnapshotProgress, StoreStatus, Trouble,
};
pub use consumer_queue::{AckOutcome, ConsumerQueue, StoreListener, Take};
pub use consumers::{Consumers, MessageWatcher, Receive, ReturnedLease};
pub use control_copy::{
    ControlCopyStore, CopyBarrier, CopyHeader, CopySource, CopyUpdate, CopyVersion, EncryptedRecord,
    MIN_COPY_SILENCE, NoCopy,
};
pub use delivery::{
    Claimed, DeliveryQueue, DeliverySlots, DirectAttempt, DirectDelivery, FreeSlots, QueueSignal,
};
pub use health::{
    CheckReport, CheckResult, HealthPeers, HealthReports, HealthResponder, HeartbeatError, Heartbeats,
    PeerQueryError,
};
pub use markers::{ControlReader, MarkerStatus, MarkerStore};
pub use message_replicas::{MessageReplicas, NoReplicas};
pub use message_store::{
    AcceptMode, AcceptRefusal, Accepted, CancelOutcome, Consistency, DeadLetterOutcome, Erasure, KeyUse,
    MessageStore, RetryScope, StoreError, SweepReport,
};
pub use replicator::{Committed, Leadership, ProposeError, ReadError, Replicator, Stamper};
pub use shared_cache::{CacheError, SharedCache, is_cacheable};
pub use state_machine::{
    AppliedMark, Checkpoint, Entry, MemoryMachine, PendingSnapshot, SnapshotFile, SnapshotReader,
    StateMachine, StateMachineError,
};
pub use stats::NodeStats;
pub use tracer::{Span, SpanKind, Tracer, Value};
pub use transaction_projection::TransactionProjection;
pub use transactions::{HeldMessage, HoldResolution, TransactionNotifier, TransactionStore, WaitUntil};

pub use crate::codec::Submitted;
