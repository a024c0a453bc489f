//! The bodies of the routes under `/api/v1/schedules`.

mod input;
mod view;

pub use input::{ScheduleInput, SchedulePatch};
pub use view::{
    ScheduleFiredView, ScheduleMessage, SchedulePage, ScheduleRunView, ScheduleSkipView, ScheduleValuesView,
    ScheduleView,
};
