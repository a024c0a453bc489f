//! The pages: which calls of the API each one shows.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod breakers;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod messages;
pub(crate) mod overview;
pub(crate) mod sagas;
pub(crate) mod schedules;
pub(crate) mod search;
pub(crate) mod services;
pub(crate) mod session;
pub(crate) mod timeline;
pub(crate) mod topics;
pub(crate) mod transactions;

use jiff::{SignedDuration, Timestamp};
use minijinja::value::Serde;
use minijinja::{Value, context};

use crate::api::Problem;
use crate::page::Page;
use crate::query::Params;
use crate::request::PageRequest;

/// Whether a page whose search began at this time is cheap enough to be kept up to date.
fn is_live(began: Timestamp) -> bool {
    Timestamp::now().duration_since(began) < SignedDuration::from_millis(500)
}

/// A parameter of a page that the API takes in another form.
pub(crate) struct Translated {
    pub(crate) name: &'static str,
    pub(crate) api_name: &'static str,
    /// The value for the API; `None` if the page's query has none.
    pub(crate) value: Option<String>,
}

/// The API's query for the filter in the page's address. Any other parameter is refused.
pub(crate) fn api_query(
    request: &PageRequest,
    names: &[&str],
    translated: &[Translated],
) -> Result<String, Problem> {
    request.require_filters(&own_names(names, translated))?;
    let values: Vec<_> =
        translated.iter().filter_map(|one| Some((one.api_name, one.value.as_deref()?))).collect();
    Ok(request.query().select(names, &values))
}

fn own_names<'a>(names: &[&'a str], translated: &[Translated]) -> Vec<&'a str> {
    names.iter().copied().chain(translated.iter().map(|one| one.name)).collect()
}

/// The query of the next page of a list; none at the end.
fn next_page_query(query: &Params, names: &[&str], response: &serde_json::Value) -> Option<String> {
    response["next_cursor"].as_str().map(|cursor| query.select(names, &[("cursor", cursor)]))
}

/// A page with a list, its filter and a link to the next page. `names` are the parameters that the API and
/// the page share. `translated` are those that the page has in another form.
async fn list(
    request: &PageRequest,
    (template, title): (&'static str, &str),
    path: &str,
    names: &[&str],
    translated: &[Translated],
) -> Result<(Page, serde_json::Value), Problem> {
    let query = request.query();
    let selected = api_query(request, &[names, &["cursor"]].concat(), translated)?;
    let api_path = if selected.is_empty() { path.to_owned() } else { format!("{path}?{selected}") };

    let began = Timestamp::now();
    let response = request.get(&api_path).await?;

    let own = own_names(names, translated);
    let data = context! {
        items => Serde(&response["items"]),
        next => next_page_query(query, &own, &response),
        searched_to => response["searched_to"].as_str(),
        live => is_live(began),
        asked => Value::from_pairs(query.iter()),
        filtered => own.iter().any(|name| query.get(name).is_some()),
        selection => query.select(&own, &[]),
    };
    Ok((Page { template, title: title.to_owned(), data, api_path, command: String::new() }, response))
}
