//! Frozen shapes of schedules, and of the commands about them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frozen::{Optional, frozen, frozen_arc};
use super::template::TemplateV1;
use super::{KIND_SNAPSHOT_FIRING, KIND_SNAPSHOT_SCHEDULE};
use crate::codec::Envelope;
use crate::control::{ScheduleChange, ScheduleCommand, State};
use crate::id::{MessageId, ScheduleName, ServiceName};
use crate::schedule::{
    CatchUp, Definition, Firing, Overlap, Refused, Run, Schedule, Skip, SkipReason, Timing,
};
use crate::time::Timestamp;

frozen!(enum TimingV1 of Timing { Cron { expression: Arc<str>, time_zone: Arc<str> }, Every { seconds: u32 } });
frozen!(enum OverlapV1 of Overlap { Allow {}, Skip {} });
frozen!(enum CatchUpV1 of CatchUp { Last {}, None {} });
frozen!(enum SkipReasonV1 of SkipReason { Overlap {}, Missed {}, Denied {} });
frozen!(enum ScheduleRefusedV1 of Refused { Missing {}, Foreign {}, TooMany {}, TooManyFirings {}, RestoreHold {}, DisabledByOperator {} });
frozen!(struct RunV1 of Run { date: Timestamp, message: MessageId, is_sent: bool });
frozen!(struct SkipV1 of Skip { date: Timestamp, reason: SkipReasonV1 });

frozen!(struct DefinitionV1 of Definition {
    timing: TimingV1,
    message: TemplateV1,
    is_publication: bool,
    overlap: OverlapV1,
    catch_up: CatchUpV1,
    label: Option<Arc<str>>,
});
frozen_arc!(DefinitionV1 of Definition);

impl From<Arc<Definition>> for Box<DefinitionV1> {
    fn from(own: Arc<Definition>) -> Self {
        Self::new(own.into())
    }
}

impl From<Box<DefinitionV1>> for Arc<Definition> {
    fn from(frozen: Box<DefinitionV1>) -> Self {
        (*frozen).into()
    }
}

frozen!(struct ScheduleV1 of Schedule {
    name: ScheduleName,
    definition: DefinitionV1,
    enabled: bool,
    revision: u64,
    cursor: Timestamp,
    last_run: Optional<RunV1>,
    last_skip: Optional<SkipV1>,
});

frozen!(struct FiringV1 of Firing {
    schedule: ScheduleName,
    definition: DefinitionV1,
    date: Timestamp,
    message: MessageId,
});

frozen!(enum ChangeV1 of ScheduleChange {
    Put { definition: Box<DefinitionV1>, enabled: Option<bool> },
    SetEnabled { enabled: bool },
    Run {},
    Delete {},
});

frozen!(enum ScheduleCommandV1 of ScheduleCommand {
    Change { name: ScheduleName, only_sender: Option<ServiceName>, date: Timestamp, change: ChangeV1 },
    Fire { name: ScheduleName, revision: u64, date: Timestamp },
    Skip { name: ScheduleName, revision: u64, skip: SkipV1 },
    Sent { message: MessageId },
});

pub(super) fn size_hint(command: &ScheduleCommand) -> usize {
    match command {
        ScheduleCommand::Change { change: ScheduleChange::Put { definition, .. }, .. } => {
            4_096 + definition.message.bytes()
        }
        _ => 256,
    }
}

/// One part for each schedule, and one for each firing.
pub(super) fn snapshot_parts(state: &State) -> impl Iterator<Item = Envelope> {
    let schedules = state.schedules.values().map(|schedule| {
        Envelope::required(KIND_SNAPSHOT_SCHEDULE, 1, &ScheduleV1::from(Schedule::clone(schedule)))
    });
    let firings = state
        .firings
        .values()
        .map(|firing| Envelope::required(KIND_SNAPSHOT_FIRING, 1, &FiringV1::from(Firing::clone(firing))));
    schedules.chain(firings)
}
