//! Tests of the RabbitMQ client on real servers: the conformance suite, and the effects of broker failures.

mod conformance;
mod faults;
mod harness;
mod leases;
mod limits;
mod lock;
mod publishing;
