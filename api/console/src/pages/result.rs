//! The pages that respond to a form: a new secret, the result of a test message, or a question.

use askama::Template;
use hub_types::service::{SecretView, TestView};
use serde::Deserialize;

use super::dead_letters::JOBS;
use crate::api::{ApiResponse, Problem};
use crate::page::Page;
use crate::query::Params;
use crate::{html, link, text, time};

#[derive(Deserialize)]
#[serde(untagged)]
enum Answer {
    Secret(SecretView),
    Test(TestView),
}

#[derive(Template)]
#[template(path = "result.html")]
struct ResultPage<'a> {
    title: &'a str,
    answer: Answer,
    service: Option<&'a str>,
    then: &'a str,
}

/// Shows the response to a form about `service`, with a way on to the page `then`.
pub(crate) fn page(
    title: &str,
    response: &ApiResponse,
    service: Option<&str>,
    then: &str,
) -> Result<Page, Problem> {
    Ok(Page::new(title, &ResultPage { title, answer: response.parse()?, service, then }))
}

#[derive(Template)]
#[template(path = "out_of_order.html")]
struct OutOfOrderPage<'a> {
    form: &'a Params,
    /// A dead letter that would be out of order.
    message_id: Option<&'a str>,
}

impl OutOfOrderPage<'_> {
    fn is_job(&self) -> bool {
        self.form.get("path") == Some(JOBS)
    }

    /// The choice for a single dead letter is part of the path, which its button therefore sends.
    fn kept_fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.form.iter().filter(|(name, _)| self.is_job() || *name != "path")
    }
}

/// The form of a replay that the hub has refused, with a button for each choice.
pub(crate) fn out_of_order(form: &Params, problem: &Problem) -> Page {
    Page::new(
        "Replay out of order?",
        &OutOfOrderPage { form, message_id: problem.body.message_id.as_deref() },
    )
}
