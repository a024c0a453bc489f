//! The body of `/api/v1/overview`.

mod view;

pub use view::{Finding, MessageCounts, MinuteView, OverviewView, Severity};
