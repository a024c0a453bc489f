//! Converts breakers to their views.

use hub_core::backlog::Backlog;
use hub_core::breaker::{Mode, Phase, Probe, Record, State};
use hub_core::control;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_types::breaker::{
    BreakerBacklog, BreakerConfigView, BreakerDetail, BreakerView, EffectiveState, ModeView, ProbeView,
    StateView, WindowView,
};

use super::window::vote_view;

pub(super) const fn state_view(state: State) -> StateView {
    match state {
        State::Closed => StateView::Closed,
        State::Open => StateView::Open,
        State::HalfOpen => StateView::HalfOpen,
    }
}

pub(super) const fn mode_view(mode: Mode) -> ModeView {
    match mode {
        Mode::Auto => ModeView::Auto,
        Mode::ForcedOpen => ModeView::ForcedOpen,
        Mode::ForcedClosed => ModeView::ForcedClosed,
        Mode::Observe => ModeView::Observe,
    }
}

pub(in crate::v1) fn effective_state(record: &Record, now: Timestamp) -> EffectiveState {
    let mode_stands = record.mode_until.is_none_or(|until| until > now);
    match (record.mode, &record.phase) {
        (Mode::ForcedOpen, _) if mode_stands => EffectiveState::ForcedOpen,
        (Mode::ForcedClosed, _) if mode_stands => EffectiveState::ForcedClosed,
        (Mode::Observe, _) if mode_stands => EffectiveState::Observe,
        (_, Phase::Closed(_)) => EffectiveState::Closed,
        (_, Phase::HalfOpen { probe, .. }) if probe.lease_until > now => EffectiveState::HalfOpen,
        (_, Phase::Open { retry_at, .. }) if *retry_at > now => EffectiveState::Open,
        (_, Phase::Open { .. } | Phase::HalfOpen { .. }) => EffectiveState::ProbeDue,
    }
}

pub(super) fn breaker_view(
    service: &ServiceName,
    record: &Record,
    state: &control::State,
    now: Timestamp,
) -> BreakerView {
    // The record keeps the last override, even after the breaker has moved on by itself.
    let is_overridden = record.is_overridden();

    BreakerView {
        service: service.to_string(),
        state: state_view(record.state()).to_string(),
        effective_state: effective_state(record, now).to_string(),
        retry_at: record.retry_at(),
        opened_at: record.opened_at(),
        mode: mode_view(record.mode).to_string(),
        mode_until: record.mode_until,
        actor: record.actor.as_deref().filter(|_| is_overridden).map(str::to_owned),
        reason: record.reason.as_deref().filter(|_| is_overridden).map(str::to_owned),
        failure_count: record.failure_count,
        trip_count: record.trips_at(state.base_breaker_config(service), now),
        last_failure_time: record.last_failure,
        last_success_time: record.last_success,
        epoch: record.epoch,
    }
}

pub(super) fn detail_view(
    service: &ServiceName,
    record: &Record,
    state: &control::State,
    windows: Vec<WindowView>,
    backlog: Option<&Backlog>,
    now: Timestamp,
) -> BreakerDetail {
    let (votes, decide_at) = match &record.phase {
        Phase::Closed(closed) => {
            (closed.votes.iter().map(|(node, vote)| vote_view(*node, vote)).collect(), closed.decide_at)
        }
        Phase::Open { .. } | Phase::HalfOpen { .. } => (Vec::new(), None),
    };
    let probe = match &record.phase {
        Phase::HalfOpen { probe, .. } => Some(probe_view(probe)),
        Phase::Closed(_) | Phase::Open { .. } => None,
    };
    let known_counts = windows.iter().filter_map(|window| window.counts.as_ref());

    BreakerDetail {
        breaker: breaker_view(service, record, state, now),
        config: BreakerConfigView {
            own: record.config.is_some(),
            registered: state.services.get(service).is_some_and(|service| service.breaker.is_some()),
            settings: record.settings(state.base_breaker_config(service)).into(),
        },
        votes,
        decide_at,
        probe,
        successes: record.successes,
        live_failure_count: known_counts.map(|counts| counts.failures).fold(0, u32::saturating_add),
        windows,
        backlog: backlog.map(backlog_view),
    }
}

const fn probe_view(probe: &Probe) -> ProbeView {
    ProbeView { node_id: probe.node.0, granted_at: probe.granted_at, lease_until: probe.lease_until }
}

const fn backlog_view(backlog: &Backlog) -> BreakerBacklog {
    BreakerBacklog {
        waiting: backlog.depth.saturating_sub(backlog.in_flight),
        in_flight: backlog.in_flight,
        oldest: backlog.oldest,
    }
}
