//! Pages of lists: the options that choose one, following a search until it has found enough, and reading
//! them all.

use std::pin::pin;

use indicatif::ProgressBar;
use message_hub_client::{Call, Client, Error, push_query};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::output::{Column, note};
use crate::{Exit, Failure, Output};

/// Which page of a list.
#[derive(Debug, clap::Args)]
pub(crate) struct PageArgs {
    /// Number of items, up to 500.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500), value_name = "N")]
    limit: u16,
    /// Cursor that the previous page ended with.
    #[arg(long)]
    cursor: Option<String>,
}

impl PageArgs {
    /// Adds it to a path.
    pub(crate) fn push(&self, path: &mut String) {
        push_page(path, self.limit.into(), self.cursor.as_deref());
    }

    /// Shows this page of a list, and returns how many items it has. While the hub's search runs out of time,
    /// this asks again, and shows how far it has got. Ctrl-C shows what is found so far.
    pub(crate) async fn show_search<T: DeserializeOwned>(
        &self,
        client: &Client,
        output: Output,
        path: &str,
        columns: &[Column<T>],
    ) -> Result<usize, Failure> {
        let limit = usize::from(self.limit);
        let mut found = read_page(client, path, limit, self.cursor.as_deref()).await?;

        let progress = ProgressBar::new_spinner();
        let mut interrupted = pin!(tokio::signal::ctrl_c());
        while let Some(time) = &found.searched_to {
            progress
                .set_message(format!("searched back to {time}, found {}; Ctrl-C stops", found.items.len()));

            let missing = limit.saturating_sub(found.items.len());
            let page = tokio::select! {
                page = read_page(client, path, missing, found.next_cursor.as_deref()) => page?,
                _ = &mut interrupted => break,
            };

            found.items.extend(page.items);
            (found.next_cursor, found.searched_to) = (page.next_cursor, page.searched_to);
        }
        progress.finish_and_clear();

        output.page(&serde_json::to_vec(&found).map_err(Failure::failed)?.into(), columns)?;
        if let Some(time) = &found.searched_to {
            note(&format!("stopped: searched back to {time}"));
            return Err(Failure::Reported(Exit::Partial));
        }
        Ok(found.items.len())
    }
}

/// What the pages of all lists have in common.
#[derive(Deserialize, Serialize)]
pub(crate) struct ListPage<T> {
    pub(crate) items: Vec<T>,
    pub(crate) next_cursor: Option<String>,
    /// How far back a search has got, if it ran out of time.
    #[serde(skip_serializing_if = "Option::is_none")]
    searched_to: Option<String>,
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

/// One page, whose items keep the hub's text for the JSON formats.
pub(crate) async fn read_page(
    client: &Client,
    path: &str,
    limit: usize,
    cursor: Option<&str>,
) -> Result<ListPage<Box<RawValue>>, Error> {
    let mut path = path.to_owned();
    push_page(&mut path, limit, cursor);
    client.send(Call::get(path)).await?.json()
}

fn push_page(path: &mut String, limit: usize, cursor: Option<&str>) {
    push_query(path, "limit", &limit.to_string());
    if let Some(cursor) = cursor {
        push_query(path, "cursor", cursor);
    }
}
