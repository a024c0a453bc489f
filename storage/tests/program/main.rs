//! Tests of the stores: SQLite, PostgreSQL with RabbitMQ, and what nodes share through Redis. They are one program, because each
//! would have to link all three clients.

#![cfg(test)]

mod conformance;
mod faults;
mod golden;
mod lists;
mod model;
mod postgres;
mod shared_cache;
mod stored;
