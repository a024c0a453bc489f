//! Access rules and revocations: since version 0.4.

use hub_core::access::{Revocation, RevocationKey};
use hub_core::control::{AccessCommand, Command};
use hub_core::formats::Formats;
use serde_json::json;

use super::{at, check_snapshot};

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let senders = json!([{"service": "shop", "message_types": ["order.*"]}, {"service": "ops-*"}]);
    let rule = json!({"senders": senders, "subscribers": ["mail"], "mode": "report", "label": "shop"});
    let key = RevocationKey::Subject { name: "shop".into() };
    let revocation =
        Revocation { key, issued_until: 5, at: at(6), by: "ops".into(), reason: Some("leak".into()) };

    let commands = [
        (
            "access_put",
            AccessCommand::PutRule {
                name: "orders".parse().unwrap(),
                rule: serde_json::from_value(rule).unwrap(),
            },
        ),
        ("access_delete", AccessCommand::DeleteRule { name: "stock".parse().unwrap() }),
        ("access_revoke", AccessCommand::Revoke { revocation }),
        ("access_lift", AccessCommand::Lift { key: RevocationKey::Token { id: "a".into() } }),
    ];
    commands.map(|(name, command)| (name, Command::Access(command))).into()
}

#[test]
fn snapshots_with_access_rules_and_revocations_are_read() {
    let commands = commands().into_iter().map(|(_, command)| command);

    let machine = check_snapshot(
        "snapshot_access",
        [Command::FinishUpgrade(Formats::V0_4)].into_iter().chain(commands),
    );

    assert_eq!((machine.state().access.0.len(), machine.state().revocations.0.len()), (1, 1));
}
