//! The frozen format of inserts with turns: the places of messages that stand further ahead in the line of their target. Never
//! change it: add a version.

use std::sync::Arc;

use hub_core::codec::{CodecError, decode_body};
use hub_core::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::Insert;
use super::held::InsertV3;

/// The version that added turns.
#[derive(Serialize, Deserialize)]
pub(super) struct InsertV4<S> {
    insert: InsertV3<S>,
    extra_room: bool,
    /// The turns, each with the index of its message.
    turns: Vec<(u32, i64)>,
}

impl<'a> InsertV4<&'a str> {
    pub(super) fn of(insert: &'a Insert) -> Self {
        let items = (0..).zip(&insert.items);
        let turns = items.filter_map(|(index, item)| Some((index, item.virtual_time?.as_millis())));
        Self { insert: InsertV3::of(insert), extra_room: insert.extra_headroom, turns: turns.collect() }
    }
}

pub(super) fn decode_insert_v4(bytes: &[u8]) -> Result<Insert, CodecError> {
    let wire: InsertV4<Arc<str>> = decode_body(bytes)?;
    let mut insert = wire.insert.into_insert()?;
    insert.extra_headroom = wire.extra_room;
    for (index, virtual_time) in wire.turns {
        insert.item_mut(index)?.virtual_time = Some(Timestamp::from_millis(virtual_time));
    }
    Ok(insert)
}
