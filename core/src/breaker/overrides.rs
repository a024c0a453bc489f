//! What operators may do to a breaker.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Config, Context, Initiator, Mode, Phase, Record, Refused, TransitionReason};
use crate::error::FieldError;
use crate::time::Timestamp;

/// How long a mode lasts by default, so that none is forgotten.
const DEFAULT_MODE_DURATION: Duration = Duration::from_secs(3_600);
/// The longest that a mode can last.
pub const MAX_MODE_DURATION: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Longest reason and actor, in bytes.
const MAX_TEXT_BYTES: usize = 200;

/// Whether a text is valid as a name or reason in a record: 1 to 200 bytes, no control characters.
#[must_use]
pub fn is_valid_comment(text: &str) -> bool {
    !text.trim().is_empty() && text.len() <= MAX_TEXT_BYTES && !text.chars().any(char::is_control)
}

/// Who acts, and why.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BreakerOverride {
    /// The operator: 1 to 200 bytes, no control characters.
    pub actor: Arc<str>,
    /// As `actor`; required for all modes but auto.
    pub reason: Option<Arc<str>>,
    /// If set, the override has an effect only at this epoch.
    pub if_epoch: Option<u64>,
}

impl BreakerOverride {
    fn check(&self) -> Option<FieldError> {
        const TEXT_RULE: &str = "must be 1 to 200 bytes without control characters";
        if !is_valid_comment(&self.actor) {
            return Some(FieldError::invalid("/actor", TEXT_RULE));
        }
        let bad = self.reason.as_deref().is_some_and(|reason| !is_valid_comment(reason));
        bad.then(|| FieldError::invalid("/reason", TEXT_RULE))
    }

    fn initiator(&self) -> Initiator {
        Initiator::Operator { actor: self.actor.clone(), reason: self.reason.clone() }
    }

    /// The first error in a change of mode, for the API and for `apply`. `until` must be after `clock`.
    #[must_use]
    pub fn check_mode(&self, mode: Mode, until: Option<Timestamp>, clock: Timestamp) -> Option<FieldError> {
        if let Some(error) = self.check() {
            return Some(error);
        }
        if mode != Mode::Auto && self.reason.is_none() {
            return Some(FieldError::invalid("/reason", "is missing: say why you override the breaker"));
        }
        let until = until?;
        if mode == Mode::Auto {
            return Some(FieldError::invalid("/until", "has no meaning for mode auto"));
        }
        let in_range = until > clock && until <= clock.plus(MAX_MODE_DURATION);
        (!in_range).then(|| FieldError::invalid("/until", "must be within the next 30 days"))
    }
}

/// Why an operator's override had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OverrideError {
    /// The breaker is not as the override expects it.
    Rejected(Refused),
    /// A field is out of range.
    Invalid(FieldError),
}

impl From<Refused> for OverrideError {
    fn from(refused: Refused) -> Self {
        Self::Rejected(refused)
    }
}

impl Record {
    /// Performs `force-open`, `force-close`, `observe` and `auto`. A breaker that was held open is probed
    /// before it closes.
    ///
    /// # Errors
    /// [`OverrideError`] if the override has no effect. Changes that were due anyway are still made.
    pub fn set_mode(
        &mut self,
        cx: &Context<'_>,
        request: &BreakerOverride,
        mode: Mode,
        until: Option<Timestamp>,
    ) -> Result<(), OverrideError> {
        self.check_override(cx, request)?;
        if let Some(error) = request.check_mode(mode, until, cx.clock) {
            return Err(OverrideError::Invalid(error));
        }
        if mode == Mode::Auto && self.mode == Mode::Auto {
            return Ok(());
        }
        let until =
            (mode != Mode::Auto).then(|| until.unwrap_or_else(|| cx.clock.plus(DEFAULT_MODE_DURATION)));
        let was_held = self.mode == Mode::ForcedOpen;
        self.record_override(request, mode, until);
        let why = TransitionReason::ModeSet { mode };
        match (mode, until) {
            (Mode::ForcedOpen, Some(until)) => {
                // A pause that the target asked for still counts, and so does a probe that may be under way.
                let (opened_at, retry_after_until) = match &self.phase {
                    Phase::Closed(_) => (cx.clock, None),
                    Phase::Open { opened_at, retry_after_until, .. } => (*opened_at, *retry_after_until),
                    Phase::HalfOpen { opened_at, probe } => (*opened_at, Some(probe.lease_until)),
                };
                let retry_at = retry_after_until.map_or(until, |retry_after| retry_after.max(until));
                self.transition_to(
                    cx,
                    Phase::Open { opened_at, retry_at, retry_after_until },
                    why,
                    request.initiator(),
                );
            }
            (Mode::Auto, _) | (Mode::ForcedOpen, None) => {
                let phase = match &self.phase {
                    Phase::Open { opened_at, retry_after_until, .. } if was_held => Phase::Open {
                        opened_at: *opened_at,
                        retry_at: retry_after_until.map_or(cx.clock, |retry_after| retry_after.max(cx.clock)),
                        retry_after_until: *retry_after_until,
                    },
                    Phase::Closed(closed) => Phase::Closed(closed.without_votes(cx.clock)),
                    other => other.clone(),
                };
                self.transition_to(cx, phase, why, request.initiator());
            }
            // A closed breaker stays closed: nodes need no slow start.
            (Mode::ForcedClosed | Mode::Observe, _) => match &self.phase {
                Phase::Closed(closed) => {
                    let phase = Phase::Closed(closed.without_votes(cx.clock));
                    self.transition_to(cx, phase, why, request.initiator());
                }
                _ => self.close(cx, why, request.initiator()),
            },
        }
        Ok(())
    }

    /// Performs `reset`: closes the breaker, in mode auto, as if it had never tripped.
    ///
    /// # Errors
    /// As [`Self::set_mode`].
    pub fn reset(&mut self, cx: &Context<'_>, request: &BreakerOverride) -> Result<(), OverrideError> {
        self.check_override(cx, request)?;
        self.record_override(request, Mode::Auto, None);
        self.trip_count = 0;
        self.close(cx, TransitionReason::Reset, request.initiator());
        Ok(())
    }

    /// Performs `config`: gives the breaker its own settings, or the defaults if `None`. Nodes keep the calls
    /// that they have counted, and report their verdict under the new settings.
    ///
    /// # Errors
    /// As [`Self::set_mode`].
    pub fn configure(
        &mut self,
        cx: &Context<'_>,
        request: &BreakerOverride,
        config: Option<Config>,
    ) -> Result<(), OverrideError> {
        self.check_override(cx, request)?;
        if let Some(error) = config.as_ref().and_then(|config| config.check().into_iter().next()) {
            return Err(OverrideError::Invalid(error));
        }
        if self.config == config {
            return Ok(());
        }
        self.config = config;
        let phase = match &self.phase {
            Phase::Closed(closed) => Phase::Closed(closed.without_votes(cx.clock)),
            other => other.clone(),
        };
        self.transition_to(cx, phase, TransitionReason::Configured, request.initiator());
        Ok(())
    }

    fn check_override(&mut self, cx: &Context<'_>, request: &BreakerOverride) -> Result<(), OverrideError> {
        if let Some(epoch) = request.if_epoch {
            self.check_epoch(epoch)?;
        }
        if let Some(error) = request.check() {
            return Err(OverrideError::Invalid(error));
        }
        self.tick(cx);
        if let Some(epoch) = request.if_epoch {
            self.check_epoch(epoch)?;
        }
        Ok(())
    }

    fn record_override(&mut self, request: &BreakerOverride, mode: Mode, until: Option<Timestamp>) {
        (self.mode, self.mode_until) = (mode, until);
        (self.actor, self.reason) = (Some(request.actor.clone()), request.reason.clone());
    }
}
