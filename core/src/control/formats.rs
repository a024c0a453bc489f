//! The commands that raise the formats which the cluster writes.

use super::requests::CachedReply;
use super::{Command, Member, Refusal, State};
use crate::formats::Formats;
use crate::id::NodeId;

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
}
