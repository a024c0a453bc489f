//! The topics. A single topic has the page of a service.

use super::list as listed;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let (page, _) = listed(&request, ("topics.html", "Topics"), "/api/v1/topics", &[], &[]).await?;
    Ok(Page { command: "message-hub topics list".to_owned(), ..page })
}
