//! Background tasks that watch the control state, the disk or the other nodes, and react to changes.

pub(crate) mod disk;
pub(crate) mod distance;
pub(crate) mod incidents;
pub(crate) mod leadership;
pub(crate) mod raise;
pub(crate) mod restore_hold;
pub(crate) mod upgrade;
