//! The steps that every new message passes, whether it comes alone, in a batch or with a transaction:
//!
//! 1. `admit` checks its fields, its sender and its target, and asks `room` about subscribers and dead
//!    letters.
//! 2. `rate_limit` takes a permit for it.
//! 3. `accept` stores it, unless `repeat` finds that an earlier request has, or `held_limit` finds no room.
//! 4. `attach` adds it to its transaction, if it has one.
//!
//! In a dry run, `dry_run` takes the place of the last two. The messages of sagas and schedules pass the
//! first step through `template`.

mod accept;
mod admit;
mod attach;
mod dry_run;
mod held_limit;
mod rate_limit;
mod repeat;
mod room;
mod template;

pub(super) use accept::{AcceptOutcome, accept, mark_replayed};
pub(super) use admit::{Admission, AdmissionResult, CommitScope, LookupCache};
pub(super) use attach::{accept_and_attach, attach, attach_accepted};
pub(super) use dry_run::DryRun;
pub(super) use rate_limit::{RateLimitDecision, check_rate_limits};
pub(super) use repeat::require_same_tenant;
