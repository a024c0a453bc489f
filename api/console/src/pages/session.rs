//! Who the person is for the hub, and why they may do what they may.

use hub_types::command;
use minijinja::context;

use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// Every page gets the session, so this one reads nothing.
pub(crate) async fn page(_: PageRequest) -> Result<Page, Problem> {
    Ok(Page {
        api_path: "/api/v1/session".to_owned(),
        command: command::whoami(),
        ..Page::plain("session.html", "Your rights", context! {})
    })
}
