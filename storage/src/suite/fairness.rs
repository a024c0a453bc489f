//! Fairness between the senders of one target.

use std::time::Duration;

use hub_core::port::{AcceptMode, AcceptRefusal, Clock};

use super::{CaseResult, Failure, Harness, MAX_BACKLOG, ensure, ensure_eq};

/// This does not apply to a broker, which delivers what it already holds in the order of arrival.
pub(super) async fn many_do_not_hold_up_few(harness: &Harness) -> CaseResult {
    if harness.has_broker {
        return Ok(());
    }
    for number in 0..MAX_BACKLOG {
        harness.accept(harness.message(number, "busy", "target")?).await?;
        harness.advance(Duration::from_millis(10)).await?;
    }
    // The store looks at the backlog now and then. Until it has, it treats all senders alike.
    let deadline = harness.deadline();
    let mut newcomer = 0;
    let calm = loop {
        newcomer += 1;
        let name = format!("calm-{newcomer}");
        let message = harness.message(1_000 + newcomer, &name, "target")?;
        let id = message.id;
        match harness.accept_all(vec![message], AcceptMode::Each).await?.pop() {
            Some(Ok(_)) => break [id, harness.accept(harness.message(100, &name, "target")?).await?.id],
            Some(Err(AcceptRefusal::BacklogFull { .. })) => {
                tokio::time::sleep(Duration::from_millis(50)).await
            }
            other => return Err(Failure::new(format!("found {other:?}"))),
        }
        ensure!(harness.clock.instant() < deadline, "a full backlog has no room for another sender");
    };
    let more = harness.accept_all(vec![harness.message(200, "busy", "target")?], AcceptMode::Each).await?;
    ensure!(matches!(more[..], [Err(AcceptRefusal::BacklogFull { .. })]), "the busy sender: {more:?}");
    let first = harness.claim("target", 4).await?.into_iter().map(|one| one.message.id);
    let found: Vec<_> = first.filter(|id| calm.contains(id)).collect();
    ensure_eq!(found, calm, "the calm sender's messages among the first four");
    Ok(())
}
