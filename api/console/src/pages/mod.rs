//! The pages: which calls of the API each one shows.

pub(crate) mod audit;
pub(crate) mod breakers;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod find;
pub(crate) mod messages;
pub(crate) mod overview;
pub(crate) mod services;
pub(crate) mod transactions;

use minijinja::{Value, context};

use crate::ask::Ask;
use crate::page::Page;
use crate::query::Pairs;

/// The query of the next page of a list; none at the end.
fn next(query: &Pairs, names: &[&str], answer: &serde_json::Value) -> Option<String> {
    answer["next_cursor"].as_str().map(|cursor| query.select(names, &[("cursor", cursor)]))
}

/// A page with a list, its filter and a link to the next page. `names` are the parameters that the API and the page share.
async fn list(
    ask: &Ask,
    (template, title): (&'static str, &str),
    path: &str,
    names: &[&str],
    extra: &[(&str, &str)],
) -> Result<(Page, serde_json::Value), crate::api::Problem> {
    let query = ask.query();
    let all: Vec<&str> = names.iter().copied().chain(["cursor"]).collect();
    let selected = query.select(&all, extra);
    let reads = if selected.is_empty() { path.to_owned() } else { format!("{path}?{selected}") };
    let answer = ask.get(&reads).await?;
    // Pages have `since` where the API has a time.
    let own: Vec<&str> = names.iter().copied().chain(["since"]).collect();
    let asked: std::collections::BTreeMap<&str, &str> = query.iter().collect();
    let data = context! {
        items => Value::from_serialize(&answer["items"]),
        next => next(query, &own, &answer),
        asked,
        filtered => names.iter().any(|name| query.get(name).is_some()),
        selection => query.select(&own, &[]),
    };
    Ok((Page { template, title: title.to_owned(), data, reads, command: String::new() }, answer))
}
