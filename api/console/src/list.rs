//! What pages with a list share: its filter, and the link to its next page.

use std::time::Duration;

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::time::Timestamp;
use serde::de::DeserializeOwned;

use crate::api::Problem;
use crate::request::PageRequest;
use crate::state::HOME;
use crate::time;

/// Whether a page whose search began at this time is cheap enough to be kept up to date.
pub(crate) fn is_live(began: Timestamp) -> bool {
    time::now().since(began) < Duration::from_millis(500)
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

pub(crate) struct List {
    request: PageRequest,
    /// The parameters of the page's filter.
    names: Vec<&'static str>,
    pub(crate) api_path: String,
    pub(crate) is_live: bool,
}

impl List {
    /// Reads the page of the API's list at `path` that the request asks for. `names` are the parameters that
    /// the API and the page share. `translated` are those that the page has in another form.
    pub(crate) async fn read<T: DeserializeOwned>(
        request: &PageRequest,
        path: &str,
        names: &[&'static str],
        translated: &[Translated],
    ) -> Result<(Self, T), Problem> {
        let selected = api_query(request, &[names, &["cursor"]].concat(), translated)?;
        let api_path = if selected.is_empty() { path.to_owned() } else { format!("{path}?{selected}") };

        let began = time::now();
        let found = request.get(&api_path).await?;

        let names = own_names(names, translated);
        Ok((Self { request: request.clone(), names, api_path, is_live: is_live(began) }, found))
    }

    /// The value of a parameter, or an empty text.
    pub(crate) fn asked(&self, name: &str) -> &str {
        self.request.query().text(name)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.request.query().get(name).is_some()
    }

    pub(crate) fn is_filtered(&self) -> bool {
        self.names.iter().any(|name| self.has(name))
    }

    /// The filter as a query.
    pub(crate) fn selection(&self) -> String {
        self.request.query().select(&self.names, &[])
    }

    fn address_at(&self, cursor: &str) -> String {
        let query = self.request.query().select(&self.names, &[("cursor", cursor)]);
        format!("{HOME}{}?{query}", self.request.path())
    }

    /// The link to the next page, if there is one.
    pub(crate) fn more(&self, cursor: &Option<String>, label: &'static str) -> NextLink {
        NextLink { address: cursor.as_deref().map(|cursor| self.address_at(cursor)), label }
    }

    /// How far a search has got that ran out of time. While it has found nothing, it goes on by itself.
    pub(crate) fn searched(&self, to: &Timestamp, cursor: &Option<String>, is_empty: bool) -> Searched {
        let address = self.address_at(cursor.as_deref().unwrap_or_default());
        Searched { to: *to, address, is_going_on: is_empty && !self.has("stop") }
    }
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some(address) = address -%}
        <p class="next"><a href="{{ address }}">{{ label }}</a></p>
    {%- endif %}"#
)]
pub(crate) struct NextLink {
    address: Option<String>,
    label: &'static str,
}

impl HtmlSafe for NextLink {}

#[derive(Template)]
#[template(path = "parts/searched.html")]
pub(crate) struct Searched {
    to: Timestamp,
    address: String,
    is_going_on: bool,
}

impl HtmlSafe for Searched {}
