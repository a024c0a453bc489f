//! The cluster: its status, quorum checks and operator actions.

mod backup;
mod input;
mod operate;
mod read;
mod resume;
mod upgrade;
mod view;

pub use input::{DrainInput, TransferInput};
pub use view::{
    ClusterView, DrainView, GroupView, GroupsView, NodeView, QuorumView, ResumeView, StandstillView,
    TransferView, UpgradeView,
};

use crate::operations::operations;

operations! {
    frequent: [],
    rare: [
        read::status,
        read::quorum,
        operate::drain,
        operate::undrain,
        operate::transfer,
        operate::remove,
        backup::save,
        resume::resume,
        upgrade::finish,
    ],
}
