//! Circuit breakers: their state, its causes, and operator actions.

mod config;
mod event;
mod input;
mod live;
mod operate;
mod read;
mod view;
mod watch;

pub(super) use config::{settings, told};
pub use event::{BreakerEvent, BreakerEvents, EventSource, EventWhy};
pub use input::{BreakerConfigInput, ModeInput, ResetInput};
pub(super) use live::resting;
pub use live::{RestView, WindowStatus, WindowView};
pub(super) use operate::end_rests;
pub use view::{
    BreakerBacklog, BreakerConfigView, BreakerDetail, BreakerPage, BreakerSettings, BreakerView, CauseView,
    CountsView, EffectiveState, ModeView, ProbeView, StandView, StateView, VoteView,
};
pub use watch::BreakersWatch;

use crate::operations::operations;

operations! {
    frequent: [],
    rare: [
        read::list,
        watch::watch,
        read::get,
        read::events,
        operate::reset,
        operate::force_open,
        operate::force_close,
        operate::observe,
        operate::auto,
        config::configure,
    ],
}
