//! The circuit breakers.

use askama::Template;
use hub_types::breaker::{BreakerPage, BreakerView};
use hub_types::command;

use crate::api::Problem;
use crate::button::Button;
use crate::list::List;
use crate::page::Page;
use crate::parts::remedies::Remedies;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, link, text, time};

#[derive(Template)]
#[template(path = "breakers.html")]
struct BreakerList<'a> {
    me: &'a Viewer,
    list: &'a List,
    breakers: BreakerPage,
}

impl BreakerList<'_> {
    fn button<'a>(&'a self, breaker: &'a BreakerView, row: &usize) -> Option<Button<'a>> {
        let remedies = Remedies { me: self.me, name: &breaker.service, then: "/ui/breakers".to_owned() };
        if breaker.mode == "auto" {
            (breaker.effective_state != "closed").then(|| remedies.reset_breaker().id(format!("reset-{row}")))
        } else {
            Some(remedies.release_breaker(breaker.actor.as_deref()).id(format!("auto-{row}")))
        }
    }
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let (list, breakers) = List::read(&request, "/api/v1/circuit-breakers", &["state"], &[]).await?;

    Ok(Page::new("Circuit breakers", &BreakerList { me: &me, list: &list, breakers })
        .api_path(&list.api_path)
        .command(command::breakers_list(list.asked("state"))))
}
