//! Checks the store for messages that did not arrive, or were not meant to.

use std::collections::BTreeSet;

use message_hub_client::{self as client, Call, push_query};
use serde::Deserialize;

use super::{Error, Harness};

#[derive(Deserialize)]
struct Item {
    id: uuid::Uuid,
    #[serde(default)]
    status: String,
}

#[derive(Deserialize)]
struct Page {
    items: Vec<Item>,
    #[serde(default)]
    next_cursor: Option<String>,
}

/// Counts the accepted messages in the store. Reads all lists page by page, then looks up the missing ones
/// individually, since lists may lag.
pub(super) async fn count_stored(harness: &Harness) -> Result<u64, Error> {
    let accepted: Vec<u128> = harness.ledger.lock().accepted().collect();
    let mut found = BTreeSet::new();
    for target in &harness.targets {
        list(harness, target, &mut found).await?;
    }
    let mut count = 0;
    for id in accepted {
        if found.contains(&id) || get(harness, id).await?.is_some() {
            count += 1;
        }
    }
    Ok(count)
}

async fn list(harness: &Harness, target: &str, found: &mut BTreeSet<u128>) -> Result<(), Error> {
    let mut cursor: Option<String> = None;
    loop {
        let mut path = "/api/v1/messages?limit=500".to_owned();
        push_query(&mut path, "target_service", target);
        if let Some(cursor) = &cursor {
            push_query(&mut path, "cursor", cursor);
        }
        let page: Page = harness.client.send(Call::get(path)).await?.json()?;
        found.extend(page.items.iter().map(|item| item.id.as_u128()));
        match page.next_cursor {
            Some(next) => cursor = Some(next),
            None => return Ok(()),
        }
    }
}

/// The message's status; `None` if there is no such message.
async fn get(harness: &Harness, id: u128) -> Result<Option<String>, Error> {
    let id = uuid::Uuid::from_u128(id);
    match harness.client.send(Call::get(format!("/api/v1/messages/{id}"))).await {
        Ok(response) => Ok(Some(response.json::<Item>()?.status)),
        Err(client::Error::Refused(problem)) if problem.status == 404 => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The status in the store of the first ids that did not arrive, for the reader of the report.
pub(super) async fn statuses(harness: &Harness, most: usize) -> Vec<String> {
    let missing: Vec<u128> = harness.ledger.lock().missing().take(most).collect();
    let mut lines = Vec::with_capacity(missing.len());
    for id in missing {
        let status = match get(harness, id).await {
            Ok(Some(status)) => status,
            Ok(None) => "not in the store".to_owned(),
            Err(error) => error.to_string(),
        };
        lines.push(format!("{} {status}", uuid::Uuid::from_u128(id)));
    }
    lines
}
