//! Which formats the cluster writes. Every version reads what earlier ones wrote, but serves only with its
//! own formats or those of the last release. A cluster raises older ones by itself. It writes the newest ones
//! once an operator has finished the upgrade: until then each node can go back to the last release.

use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::{Command, Member, Refusal, State};
use crate::id::NodeId;

/// What one version, and all after it, can read. Ordered by version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Formats {
    /// The formats of the first release.
    #[default]
    V0_1,
    /// Version 0.2 and later.
    V0_2,
    /// Version 0.3 and later.
    V0_3,
    /// Version 0.4 and later.
    V0_4,
    /// Version 0.5 and later.
    V0_5,
    /// Version 0.6 and later.
    V0_6,
    /// Version 0.7 and later.
    V0_7,
}

impl Formats {
    /// The formats of this version.
    pub const NEWEST: Self = Self::V0_7;

    /// The formats of the last release. A node serves with none that are older, so only state machines, which
    /// replay old logs, need to know about those.
    pub const OLDEST_SERVED: Self = Self::V0_6;

    const ALL: [Self; 7] =
        [Self::V0_1, Self::V0_2, Self::V0_3, Self::V0_4, Self::V0_5, Self::V0_6, Self::V0_7];

    /// The first version of the hub that can read them.
    #[must_use]
    pub const fn min_version(self) -> &'static str {
        match self {
            Self::V0_1 => "0.1.0",
            Self::V0_2 => "0.2.0",
            Self::V0_3 => "0.3.0",
            Self::V0_4 => "0.4.0",
            Self::V0_5 => "0.5.0",
            Self::V0_6 => "0.6.0",
            Self::V0_7 => "0.7.0",
        }
    }

    /// The newest formats that a version of the hub can read. Anything that is not a version counts as the
    /// first.
    #[must_use]
    pub fn supported_by(version: &str) -> Self {
        let can = |formats: &Self| major_minor(version) >= major_minor(formats.min_version());
        Self::ALL.into_iter().rev().find(can).unwrap_or_default()
    }

    /// The refusal of a request that needs these formats before they are written.
    #[must_use]
    pub fn upgrade_required_message(self) -> String {
        let since = self.min_version();
        format!(
            "needs a finished upgrade: once every node runs {since} or newer and you will not roll back, run \
             `message-hub cluster upgrade --finish`"
        )
    }

    pub(super) fn number(self) -> u16 {
        Self::ALL.iter().zip(1..).find(|(formats, _)| **formats == self).map_or(0, |(_, number)| number)
    }

    pub(super) fn from_number(number: u16) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }
}

/// The major and minor version. Patch releases change no format.
fn major_minor(version: &str) -> [Option<u32>; 2] {
    let mut parts = version.splitn(3, '.').map(|part| part.parse().ok());
    [parts.next().flatten(), parts.next().flatten()]
}

impl State {
    /// The nodes whose version cannot read these formats.
    pub fn too_old_for(&self, formats: Formats) -> impl Iterator<Item = &Member> {
        self.members.values().filter(move |member| Formats::supported_by(&member.version) < formats)
    }

    /// Whether nodes of this version serve with the formats that the cluster writes.
    #[must_use]
    pub fn has_served_formats(&self) -> bool {
        self.formats >= Formats::OLDEST_SERVED
    }

    /// The command that raises the formats to [`Formats::OLDEST_SERVED`]; `None` if nodes serve already.
    #[must_use]
    pub fn pending_raise(&self) -> Option<Command> {
        match self.formats {
            // `FinishUpgrade` would start the deletion of dead letters, which is for an operator to decide.
            Formats::V0_1 => Some(Command::RaiseFromV0_1),
            _ if self.has_served_formats() => None,
            _ => Some(Command::FinishUpgrade(Formats::OLDEST_SERVED)),
        }
    }

    /// Whether `FinishUpgrade` with the newest formats would change nothing.
    #[must_use]
    pub fn is_upgrade_finished(&self) -> bool {
        self.formats >= Formats::NEWEST && !self.keeps_dead_letters
    }
}

/// `FinishUpgrade`. Formats are never taken back.
pub(super) fn finish_upgrade(state: &mut State, formats: Formats) -> Result<CachedReply, Refusal> {
    if formats < state.formats || (formats == state.formats && !state.keeps_dead_letters) {
        return Ok(CachedReply::Done);
    }
    check_members_can_read(state, formats)?;

    // Dead letters get their grace period once, when the cluster begins to delete them.
    if state.formats == Formats::V0_1 || state.keeps_dead_letters {
        state.upgraded_at = Some(state.clock);
    }
    state.keeps_dead_letters = false;
    state.formats = formats;
    Ok(CachedReply::Done)
}

/// `RaiseFromV0_1`.
pub(super) fn raise_from_v0_1(state: &mut State) -> Result<CachedReply, Refusal> {
    if state.formats == Formats::V0_1 {
        check_members_can_read(state, Formats::V0_6)?;
        state.formats = Formats::V0_6;
        state.keeps_dead_letters = true;
    }
    Ok(CachedReply::Done)
}

fn check_members_can_read(state: &State, formats: Formats) -> Result<(), Refusal> {
    let old: Vec<NodeId> = state.too_old_for(formats).map(|member| member.id).collect();
    if old.is_empty() {
        return Ok(());
    }

    let nodes = old.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let since = formats.min_version();
    Err(Refusal::Invalid {
        field: "/formats".into(),
        problem: format!("cannot be read by nodes that run a version before {since}: {nodes}").into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::test_log::apply_checked;
    use crate::control::{Machine, Reply};

    /// A node joins, or comes back with this version.
    fn admit(machine: &mut Machine, node: u64, version: &str) -> Reply {
        let command = Command::Admit {
            node: (node == 1).then_some(NodeId(1)),
            incarnation: node.into(),
            raft_addr: "10.0.0.1:8300".into(),
            rest_url: "http://10.0.0.1:8200".into(),
            version: version.into(),
        };
        apply_checked(machine, command)
    }

    /// A cluster that was founded with one version, and whose members run these.
    fn cluster(founded_with: &str, versions: &[&str]) -> Machine {
        let mut machine = Machine::default();
        admit(&mut machine, 1, founded_with);
        for (node, version) in (1..).zip(versions) {
            assert!(matches!(admit(&mut machine, node, version), Reply::Admitted(_)));
        }
        machine
    }

    fn raise(machine: &mut Machine) -> Reply {
        let command = machine.state().pending_raise().unwrap();
        apply_checked(machine, command)
    }

    #[test]
    fn the_formats_of_0_2_to_0_5_are_raised_to_those_of_0_6_beside_a_0_6_member() {
        for founded_with in ["0.2.0", "0.3.0", "0.4.0", "0.5.0"] {
            let mut machine = cluster(founded_with, &["0.7.0", "0.6.0"]);

            assert_eq!(raise(&mut machine), Reply::Done);

            let state = machine.state();
            assert_eq!((state.formats, state.pending_raise()), (Formats::V0_6, None), "{founded_with}");
            assert_eq!((state.keeps_dead_letters, state.upgraded_at), (false, None), "{founded_with}");
        }
    }

    #[test]
    fn a_raise_is_refused_while_a_member_cannot_read_its_formats() {
        for founded_with in ["0.1.0", "0.5.0"] {
            let mut machine = cluster(founded_with, &["0.7.0", "0.5.0"]);

            assert!(matches!(raise(&mut machine), Reply::Refused(Refusal::Invalid { .. })), "{founded_with}");
            assert!(!machine.state().has_served_formats());
        }
    }

    #[test]
    fn a_raise_from_0_1_keeps_dead_letters_until_the_upgrade_is_finished() {
        let mut machine = cluster("0.1.0", &["0.7.0", "0.7.0"]);

        assert_eq!(raise(&mut machine), Reply::Done);
        let raised = machine.state();
        assert!(raised.has_served_formats() && !raised.is_upgrade_finished());
        assert_eq!((raised.keeps_dead_letters, raised.upgraded_at), (true, None));

        assert_eq!(apply_checked(&mut machine, Command::FinishUpgrade(Formats::NEWEST)), Reply::Done);
        let finished = machine.state();
        assert!(finished.is_upgrade_finished());
        assert_eq!((finished.keeps_dead_letters, finished.upgraded_at), (false, Some(finished.clock)));
    }

    #[test]
    fn a_0_5_node_cannot_come_back_after_a_raise_from_0_1() {
        let mut machine = cluster("0.1.0", &["0.6.0"]);
        raise(&mut machine);

        assert!(matches!(admit(&mut machine, 1, "0.5.0"), Reply::Refused(Refusal::Invalid { .. })));
    }

    #[test]
    fn a_raise_from_0_1_that_arrives_after_a_finished_upgrade_changes_nothing() {
        let mut machine = cluster("0.1.0", &["0.6.0"]);
        apply_checked(&mut machine, Command::FinishUpgrade(Formats::V0_5));

        assert_eq!(apply_checked(&mut machine, Command::RaiseFromV0_1), Reply::Done);
        assert_eq!((machine.state().formats, machine.state().keeps_dead_letters), (Formats::V0_5, false));
    }

    #[test]
    fn a_version_reads_the_formats_of_all_before_it() {
        for (version, formats) in [
            ("0.1.0", Formats::V0_1),
            ("0.1.9", Formats::V0_1),
            ("0.2.0", Formats::V0_2),
            ("0.2.1-rc.1+7", Formats::V0_2),
            ("0.3.0", Formats::V0_3),
            ("0.4.0", Formats::V0_4),
            ("0.5.0", Formats::V0_5),
            ("0.6.0", Formats::V0_6),
            ("0.7.0", Formats::V0_7),
            ("0.10.0", Formats::V0_7),
            ("1.0.0", Formats::V0_7),
            ("", Formats::V0_1),
            ("main", Formats::V0_1),
        ] {
            assert_eq!(Formats::supported_by(version), formats, "{version:?}");
        }
        assert!(Formats::ALL.is_sorted() && Formats::ALL.last() == Some(&Formats::NEWEST));
        for formats in Formats::ALL {
            assert_eq!(Formats::supported_by(formats.min_version()), formats);
            assert_eq!(Formats::from_number(formats.number()), Some(formats));
        }
        assert_eq!((Formats::from_number(0), Formats::from_number(99)), (None, None));
    }
}
