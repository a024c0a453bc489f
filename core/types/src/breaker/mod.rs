//! The bodies of the routes under `/api/v1/circuit-breakers`.

mod event;
mod evidence;
mod input;
mod view;

pub use event::{BreakerEvent, BreakerEvents, EventSource, EventWhy};
pub use evidence::{CauseView, CountsView, RestView, StandView, VoteView, WindowStatus, WindowView};
pub use input::{BreakerConfigInput, BreakerInput, ModeInput, ResetInput};
pub use view::{
    BreakerBacklog, BreakerConfigView, BreakerDetail, BreakerPage, BreakerSettings, BreakerView,
    BreakersWatch, EffectiveState, ModeView, ProbeView, StateView,
};
