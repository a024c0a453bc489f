//! Services: registering, reading, operating.

mod change;
mod command;
mod headers;
mod health_view;
mod heartbeat;
mod input;
mod last_checks;
mod list;
mod operate;
mod parse;
mod probe;
mod view;
mod watch;

pub(super) use health_view::ServiceStatus;
pub use health_view::{
    HealthSummary, HealthSummaryPage, InstanceCheck, InstanceHealth, InstanceRest, ServiceHealth,
};
pub use input::{
    DeliveryInput, HealthCheckInput, InstanceInput, MaintenanceInput, RegistrationInput, RetryInput,
    TransactionsInput,
};
pub use view::{
    BacklogView, DeliveryView, HealthCheckView, InstanceView, RegisteredView, RetryView, Route, RoutesView,
    SecretView, ServicePage, ServiceView, TestView, TransactionsView,
};
pub use watch::{ServiceChanges, ServicesWatch};

use crate::operations::operations;

operations! {
    frequent: [change::register, list::list, watch::watch, list::get, list::routes, heartbeat::heartbeat],
    rare: [
        list::health_of_all,
        change::deregister,
        list::health,
        list::backlog,
        operate::pause,
        operate::resume,
        operate::rotate_secret,
        probe::test,
        change::deregister_instance,
        operate::maintenance,
    ],
}
