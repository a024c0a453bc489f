//! Correlation ids from before the upgrade to 0.4, and in spans.

use std::path::Path;

use hub_core::message::{Filter, ListOrder, NewMessage};

use super::{close, count, id, insert, message, open, run, upgrade};
use crate::sqlite::{Export, SqliteMachine, database, table};

/// Each has messages in every part of the store. The last two look like the values of other rows.
const IDS: [&str; 6] = ["order-7", "order-70", "%x'?", "a\0b", "\u{FFFF}", "\u{FFFF}1:order-7"];

/// Stores one message for each id, with numbers from `first` on.
async fn add(machine: &mut SqliteMachine, first: u64) {
    let correlated =
        |(id, number): (&&str, u64)| NewMessage { correlation_id: Some((*id).into()), ..message(number) };
    run(machine, [insert(IDS.iter().zip(first..).map(correlated))]).await;
}

/// Restarts the machine as if it had stored and deleted messages up to this `seq`.
async fn skip_to(machine: SqliteMachine, folder: &Path, next_seq: i64) -> SqliteMachine {
    close(machine).await;
    let mut connection = database::connect(&folder.join("messages-0.db")).await.unwrap();
    let (mark, mut state) = table::machine::read_state(&mut connection).await.unwrap();
    state.next_seq = next_seq;
    table::machine::write_mark(&mut connection, &mark, &state).await.unwrap();
    open(folder).await.unwrap()
}

/// Messages from 10, 20, 30 and 40 on. Those from 30 on were stored last, as happens with ids from a slow
/// clock.
async fn filled(folder: &Path) -> SqliteMachine {
    let mut machine = open(folder).await.unwrap();
    add(&mut machine, 10).await;
    upgrade(&mut machine).await;
    for (first, seq) in [(20, 4_093), (40, 100_000), (30, 5_000_000)] {
        machine = skip_to(machine, folder, seq).await;
        add(&mut machine, first).await;
    }
    machine
}

#[tokio::test]
async fn pages_of_a_correlation_id_have_its_messages_from_all_spans_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let machine = filled(folder.path()).await;
    assert_eq!(
        count(&machine, "messages WHERE correlation_id = 'order-7'").await,
        1,
        "the others have spans"
    );

    for (offset, correlation_id) in (0..).zip(IDS) {
        for (order, expected) in
            [(ListOrder::OldestFirst, [10, 20, 30, 40]), (ListOrder::NewestFirst, [40, 30, 20, 10])]
        {
            let filter = Filter { correlation_id: Some(correlation_id.into()), order, ..Filter::default() };
            let first = machine.reader().list(&filter, None, 3).await.unwrap();
            let second = machine.reader().list(&filter, first.next, 3).await.unwrap();

            let found: Vec<_> =
                first.items.iter().chain(&second.items).map(|record| record.message.id).collect();
            assert_eq!(found, expected.map(|first| id(first + offset)), "{correlation_id:?}");
            assert_eq!(second.next, None);
        }
    }
}

#[tokio::test]
async fn an_export_has_correlation_ids_without_their_spans() {
    let folder = tempfile::tempdir().unwrap();
    close(filled(folder.path()).await).await;

    let batch = Export::open(folder.path()).await.unwrap().messages(0).await.unwrap();
    let found: Vec<_> =
        batch.messages.iter().map(|stored| stored.correlation_id.as_deref().unwrap()).collect();
    assert_eq!(found, IDS.repeat(4));
}
