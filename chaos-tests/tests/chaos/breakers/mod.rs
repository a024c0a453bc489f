//! Circuit breakers on three real nodes: targets fail, nodes cannot reach them or lose each other, and little of this reaches the
//! log.

mod arena;
mod bad_input;
mod bad_messages;
mod cut_way;
mod entries;
mod knowing;
mod leaders;
mod outage;
mod quorum;
mod view;
