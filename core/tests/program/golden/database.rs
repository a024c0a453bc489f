//! Markers and data loss since version 0.4, and what a cluster records at its founding.

use hub_core::control::{Command, DatabaseCommand, Marker};
use hub_core::formats::Formats;
use hub_core::id::MessageId;
use hub_core::transaction::TransactionId;
use uuid::Uuid;

use super::{at, check_snapshot};

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let marker = |writer| Marker { writer: Uuid::from_u128(writer), sequence: 3 };
    let messages = vec![(TransactionId(Uuid::from_u128(4)), MessageId(Uuid::from_u128(5)))];
    let commands = [
        ("database_marked", DatabaseCommand::Marked { previous: None, marker: marker(1) }),
        ("database_rewound", DatabaseCommand::Rewound { lost: marker(1), marker: marker(2), since: at(6) }),
        ("database_messages_lost", DatabaseCommand::MessagesLost { messages }),
    ];
    commands.map(|(name, command)| (name, Command::Database(command))).into()
}

fn founder(formats: Formats) -> Command {
    Command::Admit {
        node: Some(hub_core::id::NodeId(1)),
        incarnation: 1,
        raft_addr: "node:8201".into(),
        rest_url: "http://node:8200".into(),
        version: formats.min_version().into(),
    }
}

#[test]
fn snapshots_with_a_data_loss_and_the_default_history_limit_are_read() {
    let commands = commands().into_iter().map(|(_, command)| command);

    let machine = check_snapshot("snapshot_database", [founder(Formats::V0_4)].into_iter().chain(commands));

    assert!(machine.state().limits_history_by_default);
    assert_eq!(machine.state().database.loss.as_ref().unwrap().since, at(6));
}

#[test]
fn snapshots_of_a_cluster_that_was_founded_with_version_0_5_are_read() {
    let machine = check_snapshot("snapshot_founded_with", [founder(Formats::V0_5)]);

    assert_eq!(machine.state().founded_with, Some(Formats::V0_5));
}
