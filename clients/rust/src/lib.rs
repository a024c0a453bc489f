//! A client of Message Hub's REST API. It fails over between nodes, keeps deadlines and returns problems as
//! values.

#![warn(missing_docs)]

mod answer;
pub mod batch;
mod call;
mod client;
mod credentials;
mod download;
mod error;
mod exchange;
mod merged_request;
mod merger;
mod messages;
mod options;
pub mod source;

pub use answer::Answer;
pub use call::{Call, push_query, segment};
pub use client::Client;
pub use credentials::{TokenLookup, read_token_file};
pub use download::Download;
pub use error::Error;
pub use hub_types::breaker::{BreakerConfigInput, BreakerInput, ModeInput, ResetInput};
pub use hub_types::cluster::{
    CatchUpView, CheckView, ClusterView, DrainInput, GroupView, GroupsView, NodeView, StandstillView,
    StoreView, TransferInput, UpgradeView,
};
pub use hub_types::consumer::{
    AckBatchInput, AckBatchItem, AckBatchView, AckInput, ExtendInput, LeaseView, NackInput, ReceiveInput,
    ReceivedBatch, ReceivedMessage, ResultInput,
};
pub use hub_types::enums::{
    BodyFormat, DeliveryMode, Group, HealthCheckKind, JobAction, KeyForm, KeyOrdering, OutOfOrder,
    ResultAction, SagaResolution, UnreadablePart,
};
pub use hub_types::id::MessageId;
pub use hub_types::job::{JobFilter, JobInput};
pub use hub_types::message::{
    AcceptedView, AttemptView, BatchInput, BatchItem, BatchView, CheckInput, CopyView, MessageInput,
    MessageOutcomeView, MessagePage, MessageStatus, MessageView, ReplyView, ResendError, ResendKind,
    WaitingFor,
};
pub use hub_types::problem::{BranchVote, FieldProblem, Problem};
pub use hub_types::relay::{RelayReportInput, RelayReportView};
pub use hub_types::revocation::RevocationInput;
pub use hub_types::saga::SagaResolveInput;
pub use hub_types::service::{
    DeliveryInput, Headers, HealthCheckInput, InstanceInput, MaintenanceInput, RegistrationInput, RetryInput,
    SecretInput, ServiceSettings, TransactionsInput,
};
pub use hub_types::time::Timestamp;
pub use hub_types::topic::{
    BackfillPreview, BackfillView, SubscriptionInput, SubscriptionView, TopicInput, TopicPage, TopicView,
};
pub use hub_types::transaction::{ParticipantInput, ResolveInput, TransactionInput};
pub use messages::{MessageError, Messages};
pub use options::Options;
