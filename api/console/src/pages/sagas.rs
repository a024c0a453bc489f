//! The list of sagas.

use askama::Template;
use hub_types::command;
use hub_types::saga::{SagaItem, SagaPage};

use crate::api::Problem;
use crate::link::{self, path_segment};
use crate::list::List;
use crate::page::Page;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, text, time};

const FILTER: [&str; 6] = ["status", "key", "idempotency_key", "sender_service", "owner", "waiting"];

#[derive(Template)]
#[template(path = "sagas.html")]
struct SagaList<'a> {
    me: &'a Viewer,
    list: &'a List,
    sagas: SagaPage,
}

impl SagaList<'_> {
    fn offers_to_retry_all(&self) -> bool {
        self.list.has("waiting")
            && self.me.has("cluster:admin")
            && self.sagas.items.iter().any(|saga| saga.stuck_reason.as_deref() == Some("restored"))
    }
}

pub(crate) async fn list(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let (list, sagas) = List::read(&request, "/api/v1/sagas", &FILTER, &[]).await?;

    // The command takes only one of the two keys.
    let has_command = !(list.has("key") && list.has("idempotency_key"));
    let pattern = "sagas list --status={} --key={} --idempotency-key={} --sender={} --owner={} --waiting?";
    let command =
        has_command.then(|| command::render(pattern, &FILTER.map(|name| list.asked(name).to_owned())));
    Ok(Page::new("Sagas", &SagaList { me: &me, list: &list, sagas })
        .api_path(&list.api_path)
        .command(command))
}

/// The sagas with this key that the person may see, newest first.
pub(super) async fn with_key(request: &PageRequest, key: &str) -> Result<Vec<SagaItem>, Problem> {
    let page: Option<SagaPage> =
        request.get_optional(&format!("/api/v1/sagas?key={}", path_segment(key))).await?;
    Ok(page.map(|page| page.items).unwrap_or_default())
}
