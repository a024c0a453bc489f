//! Tests of the stores, queues and caches that need PostgreSQL, RabbitMQ or Redis in containers.

#![cfg(test)]

mod postgres;
mod rabbitmq;
mod shared_cache;
