//! The ports: traits through which the domain reaches storage, consensus, the network and the clock.

mod audit_log;
mod backups;
mod breaker;
mod breaker_copies;
mod clock;
mod cluster;
mod delivery;
mod health;
mod message_copies;
mod message_store;
mod replicator;
mod shared_cache;
mod state_machine;
mod tracer;
mod transaction_copies;
mod transactions;

pub use audit_log::AuditLog;
pub use backups::{Backup, BackupError, Backups};
pub use breaker::{BreakerNeighbours, BreakerView, LiveBreaker, Window};
pub use breaker_copies::{BreakerCopies, BreakerCopy, CopyError};
pub use clock::{Clock, IdSource};
pub use cluster::{
    Check, CheckStatus, ClusterControl, ClusterError, ClusterStatus, Group, GroupStatus, NodeStatus,
    QuorumCheck, Readiness, Role, Trouble,
};
pub use delivery::{Claimed, DeliveryQueue, DirectDelivery, QueueSignal, Slots, Tried, Want};
pub use health::{
    CheckReport, CheckResult, HealthAnswers, HealthNeighbours, HealthReports, HeartbeatError, Heartbeats,
    Unreported,
};
pub use message_copies::{MessageCopies, NoCopies};
pub use message_store::{
    AcceptMode, AcceptRefusal, Accepted, Backlog, BacklogBound, BacklogLimits, CancelOutcome, Consistency,
    DeadLetterLimits, DeadLetterOutcome, MessageStore, Retries, Scheduled, StoreError, Surplus, SweepReport,
};
pub use replicator::{Committed, Leadership, ProposeError, ReadError, Replicator, Stamper};
pub use shared_cache::{CacheError, SharedCache, can_be_shared};
pub use state_machine::{
    AppliedMark, Checkpoint, Entry, MemoryMachine, SnapshotFile, StateMachine, StateMachineError,
};
pub use tracer::{Span, SpanKind, Tracer, Value};
pub use transaction_copies::TransactionCopies;
pub use transactions::{Held, HoldEnd, TransactionNews, TransactionStore, Until};

pub use crate::codec::Submitted;
