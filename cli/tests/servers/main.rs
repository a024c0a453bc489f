//! Real nodes with PostgreSQL, RabbitMQ or Redis in containers, or behind a forward proxy.

#![cfg(test)]

mod backup;
mod bench;
mod breaker_windows;
mod breakers;
mod cache;
mod database;
mod proxy;
mod queues;
mod store_copy;
mod store_import;
#[expect(dead_code, reason = "only the tier `cluster` uses all of it")]
#[path = "../support/mod.rs"]
mod support;
