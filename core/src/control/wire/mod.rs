//! The formats in which the control group stores and sends its data: frozen shapes, apart from the types that
//! the code works with.
//!
//! A released shape never changes. To change what is written, add a new version of its kind beside the old
//! one. A record that keeps growing has [tagged fields](tagged) instead.
//!
//! From the formats of 0.7 on, a record is written in its newest version, and older versions are only read.
//! Until then, [`v0_6`] writes them. Where the newest version implies a flag or requires a value, such as the
//! label of a subscription, the version without it stays in use: one for both would only add a decoder.
//!
//! Snapshots, the records of the copy, the replicas' hash and fingerprints follow the formats of the state.
//! Commands, replies and rows of the archive are encoded where no state is at hand, so they are always
//! written in the formats of the last release. No hash depends on their version, and every node that serves
//! reads them, so they can change with `Formats::OLDEST_SERVED`, without a gate.

mod access;
mod breaker;
mod breaker_command;
mod command;
mod database;
mod frozen;
mod job;
mod owned_service;
mod owners;
mod record;
mod records;
mod registration;
mod reply;
mod saga;
mod saga_tagged;
mod schedule;
mod service;
mod service_update;
mod settings;
mod shared;
mod snapshot;
mod tagged;
mod template;
mod topic;
mod transaction;
mod transaction_command;
mod v0_6;

pub use records::RecordChange;
pub use saga::saga_from_bytes;
pub(super) use saga::saga_to_bytes;
pub(super) use saga_tagged::{late_signal_from_bytes, late_signal_to_bytes};
pub(super) use snapshot::{decode_snapshot, encode_snapshot};
pub use transaction::{transaction_from_bytes, transaction_to_bytes};

use crate::codec::Kind;

pub(super) const KIND_INIT_CLUSTER: Kind = 10;
pub(super) const KIND_ADMIT: Kind = 11;
pub(super) const KIND_REMOVE: Kind = 12;
pub(super) const KIND_SET_DRAINING: Kind = 13;
pub(super) const KIND_REGISTER: Kind = 14;
pub(super) const KIND_DEREGISTER: Kind = 15;
pub(super) const KIND_DEREGISTER_INSTANCE: Kind = 16;
pub(super) const KIND_SET_PAUSED: Kind = 17;
pub(super) const KIND_SET_MAINTENANCE: Kind = 18;
pub(super) const KIND_SET_HEALTH: Kind = 19;
pub(super) const KIND_ROTATE_SECRET: Kind = 20;
pub(super) const KIND_BREAKER_REPORTS: Kind = 21;
pub(super) const KIND_BREAKER_ADVANCE: Kind = 22;
pub(super) const KIND_BREAKER_REQUEST_PROBE: Kind = 23;
pub(super) const KIND_BREAKER_PROBE_DONE: Kind = 24;
pub(super) const KIND_BREAKER_OVERRIDE: Kind = 25;
pub(super) const KIND_BREAKER_DEFAULTS: Kind = 26;
pub(super) const KIND_REMOVE_EXPIRED: Kind = 30;
pub(super) const KIND_TRANSACTION_BEGIN: Kind = 31;
pub(super) const KIND_TRANSACTION_ENLIST: Kind = 32;
pub(super) const KIND_TRANSACTION_ATTACH: Kind = 33;
pub(super) const KIND_TRANSACTION_RENEW: Kind = 34;
pub(super) const KIND_TRANSACTION_REQUEST: Kind = 35;
pub(super) const KIND_TRANSACTION_ROLL_BACK: Kind = 36;
pub(super) const KIND_TRANSACTION_RESOLVE: Kind = 37;
pub(super) const KIND_TRANSACTION_DRIVE: Kind = 38;
pub(super) const KIND_TRANSACTION_PAUSE: Kind = 39;
pub(super) const KIND_TRANSACTION_RESUME: Kind = 40;
pub(super) const KIND_RESUME: Kind = 41;
pub(super) const KIND_FINISH_UPGRADE: Kind = 42;
pub(super) const KIND_JOB_BEGIN: Kind = 43;
pub(super) const KIND_JOB_PROGRESS: Kind = 44;
pub(super) const KIND_JOB_STOP: Kind = 45;
pub(super) const KIND_CHANGE_AT: Kind = 46;
pub(super) const KIND_OWN_CHANGE: Kind = 47;
pub(super) const KIND_OWN_DEREGISTER: Kind = 48;
pub(super) const KIND_TOPIC_DELETE: Kind = 49;
pub(super) const KIND_SUBSCRIBE: Kind = 50;
pub(super) const KIND_UNSUBSCRIBE: Kind = 51;
pub(super) const KIND_SAGA: Kind = 52;
pub(super) const KIND_SCHEDULE: Kind = 53;
pub(super) const KIND_DATABASE: Kind = 54;
pub(super) const KIND_ACCESS: Kind = 55;
pub(super) const KIND_SUBSCRIBE_SINCE: Kind = 56;
pub(super) const KIND_END_BACKFILL_PHASE: Kind = 57;
pub(super) const KIND_EXPEDITE_RETRIES: Kind = 58;
pub(super) const KIND_RAISE_FROM_V0_1: Kind = 59;
pub(super) const KIND_REPLY: Kind = 60;
pub(super) const KIND_REPLY_TRANSACTION: Kind = 61;
pub(super) const KIND_REPLY_SERVICE: Kind = 62;
pub(super) const KIND_REPLY_SAGA: Kind = 63;
pub(super) const KIND_UPDATE_SUBSCRIPTION: Kind = 64;
pub(super) const KIND_UPDATE_SCHEDULE: Kind = 65;
pub(super) const KIND_UPDATE_RULE: Kind = 66;
pub(super) const KIND_PRUNE: Kind = 67;
pub(super) const KIND_SNAPSHOT_OWNERS: Kind = 68;
pub(super) const KIND_SNAPSHOT_KEPT_SETTINGS: Kind = 69;
pub(super) const KIND_SNAPSHOT_REPLACED_TOPICS: Kind = 70;
pub(super) const KIND_SNAPSHOT_DISABLED_SCHEDULES: Kind = 71;
pub(super) const KIND_SNAPSHOT_ACCESS_RULE: Kind = 72;
pub(super) const KIND_SNAPSHOT_REVOCATION: Kind = 73;
pub(super) const KIND_SNAPSHOT_PUBLICATIONS_ONLY: Kind = 74;
pub(super) const KIND_SNAPSHOT_BACKFILL: Kind = 75;
pub(super) const KIND_SNAPSHOT_RESTORED_AT: Kind = 76;
pub(super) const KIND_SNAPSHOT_REPLICA_HASH: Kind = 77;
pub(super) const KIND_SNAPSHOT_FOUNDED_WITH: Kind = 78;
pub(super) const KIND_SNAPSHOT_KEEPS_DEAD_LETTERS: Kind = 79;
pub(super) const KIND_SNAPSHOT: Kind = 80;
pub(super) const KIND_SNAPSHOT_MEMBER: Kind = 81;
pub(super) const KIND_SNAPSHOT_SERVICE: Kind = 82;
pub(super) const KIND_SNAPSHOT_REQUESTS: Kind = 83;
pub(super) const KIND_SNAPSHOT_BREAKER: Kind = 84;
pub(super) const KIND_SNAPSHOT_TRANSACTION: Kind = 85;
pub(super) const KIND_SNAPSHOT_PAUSE: Kind = 86;
pub(super) const KIND_SNAPSHOT_RESTORE_HOLD: Kind = 87;
pub(super) const KIND_SNAPSHOT_ORIGINS: Kind = 88;
pub(super) const KIND_SNAPSHOT_FORMATS: Kind = 89;
pub(super) const KIND_SNAPSHOT_JOB: Kind = 90;
pub(super) const KIND_SNAPSHOT_DECISIONS: Kind = 91;
pub(super) const KIND_SNAPSHOT_SUBSCRIPTION: Kind = 92;
pub(super) const KIND_SNAPSHOT_SAGA: Kind = 93;
pub(super) const KIND_SNAPSHOT_SCHEDULE: Kind = 94;
pub(super) const KIND_SNAPSHOT_FIRING: Kind = 95;
pub(super) const KIND_SNAPSHOT_HISTORY_LIMIT: Kind = 96;
pub(super) const KIND_SNAPSHOT_DATABASE: Kind = 97;
pub(super) const KIND_SNAPSHOT_RESTORED_SAGAS: Kind = 98;
pub(super) const KIND_SNAPSHOT_DELETED_TOPICS: Kind = 99;
