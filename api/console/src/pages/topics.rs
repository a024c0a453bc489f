//! The topics. A single topic has the page of a service.

use askama::Template;
use hub_types::command;
use hub_types::topic::TopicPage;

use crate::api::Problem;
use crate::list::List;
use crate::page::Page;
use crate::parts::jobs;
use crate::parts::lags::Lags;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, link, time};

#[derive(Template)]
#[template(path = "topics.html")]
struct TopicList<'a> {
    me: &'a Viewer,
    list: &'a List,
    topics: TopicPage,
    lags: Lags,
}

pub(crate) async fn list(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let (list, topics) = List::read(&request, "/api/v1/topics", &[], &[]).await?;
    let lags = Lags::read(&request).await?;

    let content = TopicList { me: &me, list: &list, topics, lags };
    Ok(Page::new("Topics", &content).api_path(&list.api_path).command(command::topics_list()))
}
