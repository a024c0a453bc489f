//! The idempotency keys that participants and senders get.

use std::collections::BTreeSet;

use super::*;

fn key_of(message: Option<message::NewMessage>) -> Option<Uuid> {
    message.unwrap().to_message().delivery_key()
}

fn step_key(saga: &Saga) -> Uuid {
    key_of(saga.message(START, DAY, Formats::NEWEST)).unwrap()
}

fn end_key(saga: &Saga) -> Uuid {
    key_of(saga.end_message(START, DAY, Formats::NEWEST)).unwrap()
}

#[test]
fn after_a_restore_each_message_has_a_new_id_and_the_key_of_the_lost_one() {
    let mut lost = announcing(&[]);
    let mut restored = lost.clone();
    restored.mark_restored(START);
    restored.retry(restored.current.message, START.plus(DAY)).unwrap();

    for _ in 0..2 {
        assert_ne!(restored.current.message, lost.current.message);
        assert_eq!(step_key(&restored), step_key(&lost));
        report(&mut lost, Delivered, START);
        report(&mut restored, Delivered, START.plus(DAY));
    }
    assert_ne!(restored.end_message_id(), lost.end_message_id());
    assert_eq!(end_key(&restored), end_key(&lost));
}

#[test]
fn each_saga_step_phase_and_outcome_has_its_own_key() {
    let keys = [
        step_key(&announcing(&[])),
        step_key(&Saga { id: SagaId(Uuid::from_u128(2)), ..announcing(&[]) }),
        step_key(&announcing(&[Delivered])),
        step_key(&announcing(&[Delivered, Rejected])),
        end_key(&announcing(&[Delivered, Delivered])),
        end_key(&announcing(&[Delivered, Rejected, Delivered])),
    ];

    assert_eq!(BTreeSet::from(keys).len(), keys.len());
}

#[test]
fn the_keys_never_change() {
    assert_eq!(step_key(&announcing(&[])).to_string(), "00000000-0000-7730-9e92-9cb871850e55");
    assert_eq!(
        end_key(&announcing(&[Delivered, Delivered])).to_string(),
        "00000000-0000-71b1-bfe1-ffbe93626f7c"
    );
}

#[test]
fn beside_version_0_6_a_message_has_only_the_extras_that_it_knows() {
    let mut saga = announcing(&[]);
    let cut = Report { error: Some("cut".into()), ..Delivered.into() };
    assert!(saga.advance(saga.current.message, cut, START));

    let step = saga.message(START, DAY, Formats::V0_6).unwrap().to_message();
    assert_eq!((step.delivery_key(), step.saga().unwrap().dropped_replies.len()), (None, 0));

    report(&mut saga, Delivered, START);
    assert_eq!(key_of(saga.end_message(START, DAY, Formats::V0_6)), None);
}
