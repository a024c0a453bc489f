//! The bodies of the routes under `/api/v1/services`.

mod backlog;
mod health;
mod input;
mod settings;
mod view;

pub use backlog::{BacklogView, BlockedKeyList, BlockedKeyView, WaitingFlow, WaitingFlowList};
pub use health::{
    HealthSummary, HealthSummaryPage, InstanceCheck, InstanceHealth, InstanceRest, Route, RoutesView,
    ServiceHealth, TestView,
};
pub use input::{InstanceInput, MaintenanceInput, RegistrationInput, SecretInput};
pub use settings::{
    DeliveryInput, Headers, HealthCheckInput, Metadata, RetryInput, ServiceSettings, Setting, SettingsPatch,
    TransactionsInput, UnknownSetting,
};
pub use view::{
    DeliveryView, HealthCheckView, InstanceView, RegisteredView, RetryView, SecretView, ServiceChanges,
    ServicePage, ServicePause, ServiceView, ServicesWatch, TransactionsView,
};
