//! The bodies of the routes under `/api/v1/cluster`.

mod input;
mod view;

pub use input::{DrainInput, TransferInput};
pub use view::{
    CatchUpView, CheckStatus, CheckView, ClusterView, DrainView, Encryption, GroupView, GroupsView, NodeRole,
    NodeView, QuorumView, RestrictedSubscription, ResumeView, StandstillView, StoreView, TransferView,
    UpgradeView,
};
