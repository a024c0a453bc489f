//! Commands about circuit breakers. A service has a record only after something happened to its breaker.

use std::sync::Arc;
use std::time::Duration;

use super::requests::CachedReply;
use super::{BreakerChange, BreakerCommand, Refusal, State};
use crate::breaker::{BreakerOverride, Config, Context, OverrideError, ProbeOutcome, Record, Report};
use crate::error::FieldError;
use crate::formats::Formats;
use crate::id::{NodeId, ServiceName};
use crate::time::Timestamp;

/// Most reports or due breakers in one command.
const MAX_BATCH_SIZE: usize = 10_000;
/// A service that comes and goes is not probed more often than this.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(5);

fn invalid(error: FieldError) -> Refusal {
    Refusal::Invalid { field: error.pointer.into(), problem: error.detail.into() }
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count <= MAX_BATCH_SIZE {
        return Ok(());
    }
    Err(invalid(FieldError::invalid("/breakers", format!("must have at most {MAX_BATCH_SIZE} entries"))))
}

/// Changes one record and stores the result, even if `change` refuses, since time alone may have changed the
/// record. A service without a record gets one only if something changed.
fn update_record<T>(
    state: &mut State,
    service: &ServiceName,
    change: impl FnOnce(&mut Record, &Context<'_>) -> T,
) -> Result<T, Refusal> {
    let Some(registered) = state.services.get(service) else { return Err(Refusal::NoService) };
    if !registered.is_pushed() {
        return Err(Refusal::WrongMode(registered.delivery.mode));
    }
    let context = Context {
        service,
        clock: state.clock,
        nodes: state.members.len(),
        delivery_timeout: Duration::from_millis(registered.delivery.timeout_ms.into()),
        defaults: state.base_breaker_config(service),
        discounts_ambiguous: state.formats >= Formats::V0_3,
    };
    // Its epochs are higher than those of any earlier record of this name.
    let blank = Record { epoch: state.revision, ..Record::default() };
    let before = state.breakers.get(service).map_or(&blank, |record| &**record);
    let mut record = before.clone();
    let reply = change(&mut record, &context);
    let changed = *before != record;
    if changed {
        state.breakers.insert(service.clone(), Arc::new(record));
    }
    Ok(reply)
}

fn check_member(state: &State, node: NodeId) -> Result<(), Refusal> {
    if state.members.contains_key(&node) { Ok(()) } else { Err(Refusal::NoNode) }
}

/// Performs any breaker command.
pub(super) fn apply(state: &mut State, command: &BreakerCommand) -> Result<CachedReply, Refusal> {
    match command {
        BreakerCommand::Reports { node, reports: all } => apply_reports(state, *node, all),
        BreakerCommand::Advance(due) => advance(state, due),
        BreakerCommand::RequestProbe { service, node, epoch } => request_probe(state, service, *node, *epoch),
        BreakerCommand::ProbeDone { service, node, epoch, outcome } => {
            complete_probe(state, service, *node, *epoch, *outcome)
        }
        BreakerCommand::Override { service, request: by, change } => {
            apply_override(state, service, by, change)
        }
        BreakerCommand::Defaults(config) => set_defaults(state, config),
    }
}

/// `Reports`: stale reports and repeats are not counted.
fn apply_reports(state: &mut State, node: NodeId, reports: &[Report]) -> Result<CachedReply, Refusal> {
    check_count(reports.len())?;
    check_member(state, node)?;
    let mut count: u32 = 0;
    for report in reports {
        let took = update_record(state, &report.service, |record, cx| record.report(cx, node, report));
        count = count.saturating_add(u32::from(matches!(took, Ok(Ok(true)))));
    }
    Ok(CachedReply::Changed(count))
}

fn advance(state: &mut State, due: &[(ServiceName, u64)]) -> Result<CachedReply, Refusal> {
    check_count(due.len())?;
    let mut count: u32 = 0;
    for (service, epoch) in due {
        let moved = update_record(state, service, |record, cx| record.advance(cx, *epoch));
        count = count.saturating_add(u32::from(moved == Ok(true)));
    }
    Ok(CachedReply::Changed(count))
}

fn request_probe(
    state: &mut State,
    service: &ServiceName,
    node: NodeId,
    epoch: u64,
) -> Result<CachedReply, Refusal> {
    check_member(state, node)?;
    update_record(state, service, |record, cx| record.request_probe(cx, node, epoch))?
        .map_err(Refusal::Breaker)?;
    Ok(CachedReply::Breaker(service.clone()))
}

/// `ProbeDone`.
fn complete_probe(
    state: &mut State,
    service: &ServiceName,
    node: NodeId,
    epoch: u64,
    outcome: ProbeOutcome,
) -> Result<CachedReply, Refusal> {
    update_record(state, service, |record, cx| record.complete_probe(cx, node, epoch, outcome))?
        .map_err(Refusal::Breaker)?;
    Ok(CachedReply::Breaker(service.clone()))
}

fn apply_override(
    state: &mut State,
    service: &ServiceName,
    request: &BreakerOverride,
    change: &BreakerChange,
) -> Result<CachedReply, Refusal> {
    let done = update_record(state, service, |record, cx| match change {
        BreakerChange::Mode { mode, until } => record.set_mode(cx, request, *mode, *until),
        BreakerChange::Reset => record.reset(cx, request),
        BreakerChange::Configure(config) => record.configure(cx, request, *config),
    })?;
    done.map_err(|denied| match denied {
        OverrideError::Rejected(refused) => Refusal::Breaker(refused),
        OverrideError::Invalid(error) => invalid(error),
    })?;
    Ok(CachedReply::Breaker(service.clone()))
}

/// `Defaults`, for all services without settings of their own. Nodes judge by them from now on; earlier
/// decisions remain.
fn set_defaults(state: &mut State, config: &Config) -> Result<CachedReply, Refusal> {
    if let Some(error) = config.check().into_iter().next() {
        return Err(invalid(error));
    }
    state.breaker_defaults = *config;
    Ok(CachedReply::Done)
}

/// Drops the votes of a removed node.
pub(super) fn remove_votes(state: &mut State, node: NodeId) {
    let voted: Vec<ServiceName> = state
        .breakers
        .iter()
        .filter(|(_, record)| record.has_vote_of(node))
        .map(|(service, _)| service.clone())
        .collect();
    let clock = state.clock;
    for service in voted {
        if let Some(record) = state.breakers.get_mut(&service) {
            Arc::make_mut(record).remove_vote(clock, node);
        }
    }
}

/// Allows the next probe because the service looks healthy. Versions before 0.2 leave no time between two
/// probes.
pub(super) fn expedite_probe(state: &mut State, service: &ServiceName) {
    let clock: Timestamp = state.clock;
    let spacing = if state.formats < Formats::V0_2 { Duration::ZERO } else { MIN_PROBE_INTERVAL };
    if let Some(record) = state.breakers.get_mut(service)
        && record.is_open_past(clock)
    {
        Arc::make_mut(record).expedite_probe(clock, spacing);
    }
}
