//! Membership of the groups: nodes join as learners and become voters automatically, and the group `messages`
//! follows the group `control`.

mod downtime;
mod join;
mod join_handler;
mod reconciler;

pub use join::{JoinClient, JoinError, JoinRequest, JoinResponse, ProbedNode};
pub use join_handler::ControlGroup;
pub use reconciler::{MembershipReconciler, ReconcilerOptions};
