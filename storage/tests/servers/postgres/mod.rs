//! Tests of the message store on real PostgreSQL servers: the conformance suite, faults, several hubs, wrong
//! clocks, and daily partitions.

mod blocked_writes;
mod breaker_projection;
mod bulk;
mod clock_skew;
mod conformance;
mod connections;
mod control_copy;
mod encoding;
mod faults;
mod flows;
mod harness;
mod markers;
mod migrations;
mod multi_node;
mod old_snapshot;
mod ordering;
mod partitions;
mod plans;
mod pool;
mod proxy;
mod resource_limits;
mod sessions;
mod setup;
mod store_copy;
mod transaction_projection;
