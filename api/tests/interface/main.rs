//! The interface over ports in memory: every call, every way it can fail, and what the document says about
//! it.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::tests_outside_test_module,
    unreachable_pub,
    reason = "tests"
)]

mod access;
mod access_matrix;
mod access_rules;
mod audits;
mod backlogs;
mod backups;
mod batches;
mod breakers;
mod browsers;
mod clients;
mod conditions;
mod consumers;
mod dead_letter_limit;
mod dead_letters;
mod document;
mod dry_runs;
mod early_retries;
mod erasure;
mod fake_cache;
mod fake_consumers;
mod fake_direct;
mod fake_transactions;
mod fakes;
mod generators;
mod harness;
mod health_evidence;
mod held_limit;
mod held_messages;
mod hidden_headers;
mod issuers;
mod jobs;
mod messages;
mod middleware;
mod name_use;
mod operations;
mod operator_decisions;
mod ordering;
mod overview;
mod own_secrets;
mod owners;
mod pages;
mod participants;
mod problem_size;
mod provider;
mod rates;
mod refusals;
mod repeats;
mod repeats_by_tenant;
mod repeats_by_value;
mod replies;
mod reregistration;
mod revocations;
mod saga_signals;
mod sagas;
mod schedules;
mod schema;
mod server;
mod service_options;
mod services;
mod setting_owners;
mod snoozes;
mod stats;
mod target_reasons;
mod teams;
mod tenants;
mod timeline;
mod topics;
mod transactions;
mod unreleased;
mod upgrades;
mod waiting;
mod watches;
mod written_at;
