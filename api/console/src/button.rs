//! A button for one call of the API, which [`submit`](crate::action::submit) makes. Behind it is a sheet with
//! the reason and the same call by hand.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;

use crate::html::{Copyable, copy};
use crate::random::form_key;
use crate::viewer::Viewer;

/// A template gives it further fields with the macro `act`.
#[derive(Template)]
#[template(ext = "html", source = r#"{% import "parts/macros.html" as parts %}{{ parts::act(self) }}"#)]
pub(crate) struct Button<'a> {
    me: &'a Viewer,
    pub(crate) id: String,
    pub(crate) label: String,
    pub(crate) is_allowed: bool,
    pub(crate) tone: &'static str,
    pub(crate) confirm: Option<String>,
    pub(crate) asks_for_reason: bool,
    method: Method,
    path: String,
    body: Option<String>,
    body_by_hand: Option<String>,
    command: Option<String>,
    then: String,
    done: Option<&'static str>,
    show: Option<String>,
    service: Option<String>,
}

impl HtmlSafe for Button<'_> {}

impl<'a> Button<'a> {
    /// Nobody sees it unless it is [`allowed`](Self::allowed).
    pub(crate) fn new(me: &'a Viewer, id: impl Display, label: impl Display) -> Self {
        Self {
            me,
            id: id.to_string(),
            label: label.to_string(),
            is_allowed: false,
            tone: "",
            confirm: None,
            asks_for_reason: true,
            method: Method::POST,
            path: String::new(),
            body: None,
            body_by_hand: None,
            command: None,
            then: String::new(),
            done: None,
            show: None,
            service: None,
        }
    }

    pub(crate) fn id(self, id: impl Display) -> Self {
        Self { id: id.to_string(), ..self }
    }

    pub(crate) fn allowed(self, is_allowed: bool) -> Self {
        Self { is_allowed, ..self }
    }

    /// `path` is below `/api/v1`.
    pub(crate) fn call(self, method: Method, path: impl Display) -> Self {
        Self { method, path: format!("/api/v1{path}"), ..self }
    }

    pub(crate) fn body(self, json: impl Display) -> Self {
        Self { body: Some(json.to_string()), ..self }
    }

    /// The body for `curl`, if the person adds something: ‹name› stands for the field with
    /// `data-fill="name"`.
    pub(crate) fn body_by_hand(self, json: impl Display) -> Self {
        Self { body_by_hand: Some(json.to_string()), ..self }
    }

    /// The command of `message-hub` that does the same.
    pub(crate) fn command(self, command: impl Display) -> Self {
        Self { command: Some(command.to_string()), ..self }
    }

    /// `main`, `danger`, or empty.
    pub(crate) fn tone(self, tone: &'static str) -> Self {
        Self { tone, ..self }
    }

    /// The sheet comes first, with this warning.
    pub(crate) fn confirm(self, warning: impl Display) -> Self {
        Self { confirm: Some(warning.to_string()), ..self }
    }

    pub(crate) fn without_reason(self) -> Self {
        Self { asks_for_reason: false, ..self }
    }

    /// The next page.
    pub(crate) fn then(self, page: impl Display) -> Self {
        Self { then: page.to_string(), ..self }
    }

    /// The notice on the next page.
    pub(crate) fn done(self, notice: &'static str) -> Self {
        Self { done: Some(notice), ..self }
    }

    /// The response is shown before the next page, under this title.
    pub(crate) fn show(self, title: String) -> Self {
        Self { show: Some(title), ..self }
    }

    /// The service that the shown response is about.
    pub(crate) fn service(self, name: &str) -> Self {
        Self { service: Some(name.to_owned()), ..self }
    }

    pub(crate) fn hidden_fields(&self) -> Vec<(&'static str, String)> {
        let fields = [
            ("form", Some(self.me.form_key.clone())),
            ("key", Some(form_key())),
            ("method", Some(self.method.to_string())),
            ("path", Some(self.path.clone())),
            ("then", Some(self.then.clone())),
            ("body", self.body.clone()),
            ("done", self.done.map(str::to_owned)),
            ("show", self.show.clone()),
            ("service", self.service.clone()),
        ];
        fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// The same call by hand.
    pub(crate) fn commands(&self) -> Vec<Copyable> {
        let body = self.body_by_hand.as_deref().or(self.body.as_deref()).unwrap_or_default();
        let curl = copy("Copy as curl", self.me.curl(self.method.as_str(), &self.path, body));
        let command = self.command.iter().map(|line| copy("Copy as command", self.me.command_line(line)));
        command.chain([curl]).collect()
    }
}
