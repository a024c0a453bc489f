//! Reads a list page by page.

use message_hub_client::{Call, Client, Error, push_query};
use serde::Deserialize;
use serde::de::DeserializeOwned;

#[derive(Deserialize)]
struct ListPage<T> {
    items: Vec<T>,
    next_cursor: Option<String>,
}

/// All items of a list. `first` is the path of its first page.
pub(crate) async fn read_all<T: DeserializeOwned>(client: &Client, first: &str) -> Result<Vec<T>, Error> {
    read_at_least(client, first, usize::MAX).await.map(|(items, _)| items)
}

/// Reads pages until it has `count` items, and says whether more follow.
pub(crate) async fn read_at_least<T: DeserializeOwned>(
    client: &Client,
    first: &str,
    count: usize,
) -> Result<(Vec<T>, bool), Error> {
    let mut path = first.to_owned();
    let mut items = Vec::new();
    loop {
        let page: ListPage<T> = client.send(Call::get(path)).await?.json()?;
        items.extend(page.items);
        let Some(cursor) = page.next_cursor else { return Ok((items, false)) };
        if items.len() >= count {
            return Ok((items, true));
        }

        path = first.to_owned();
        push_query(&mut path, "cursor", &cursor);
    }
}
