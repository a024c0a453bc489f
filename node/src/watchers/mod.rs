//! Background tasks that watch the control state or the disk, and react to changes.

pub(crate) mod disk;
pub(crate) mod drain;
pub(crate) mod incidents;
pub(crate) mod restore_hold;
pub(crate) mod upgrade;
