//! The subscribers of a topic, with their filters and their lag.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::command;
use hub_types::topic::{SubscriptionView, TopicView};

use super::ServicePage;
use crate::button::Button;
use crate::parts::jobs;
use crate::{link, text};

#[derive(Template)]
#[template(path = "service/subscriptions.html")]
pub(super) struct Subscriptions<'a> {
    page: &'a ServicePage,
    topic: &'a TopicView,
}

impl HtmlSafe for Subscriptions<'_> {}

impl<'a> Subscriptions<'a> {
    pub(super) const fn new(page: &'a ServicePage, topic: &'a TopicView) -> Self {
        Self { page, topic }
    }

    fn unsubscribe_button(&self, subscription: &SubscriptionView, row: &usize) -> Button<'_> {
        let (topic, service) = (&self.topic.name, &subscription.service);
        Button::new(&self.page.me, format!("unsubscribe-{row}"), "Unsubscribe")
            .allowed(self.page.me.has("cluster:admin"))
            .call(Method::DELETE, format!("/topics/{topic}/subscriptions/{service}"))
            .command(command::topics_unsubscribe(topic, service))
            .tone("danger")
            .confirm(format!("{service} gets no further publications of {topic}."))
            .then(self.page.here())
    }
}
