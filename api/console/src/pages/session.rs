//! Who the person is for the hub, and why they may do what they may.

use askama::Template;
use hub_types::command;
use hub_types::raw_json::pretty;
use hub_types::session::SessionView;

use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;
use crate::text;
use crate::viewer::Viewer;

#[derive(Template)]
#[template(path = "session.html")]
struct SessionPage {
    session: SessionView,
}

/// Every page gets the session, so this one reads nothing.
pub(crate) async fn page(_: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let content = SessionPage { session: me.session };
    Ok(Page::new("Your rights", &content).api_path("/api/v1/session").command(command::whoami()))
}
