//! Access rules, and their denials.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::access::{AccessMode, AccessRule, DenialCount};
use hub_types::command;

use crate::viewer::Viewer;
use crate::{html, link, text};

const MAX_DENIALS: usize = 100;

#[derive(Template)]
#[template(path = "parts/rules.html")]
pub(crate) struct RuleTable<'a> {
    pub(crate) me: &'a Viewer,
    /// Each with the name of its service or topic.
    pub(crate) rules: Vec<(&'a str, &'a AccessRule)>,
}

impl HtmlSafe for RuleTable<'_> {}

fn mode(rule: &AccessRule) -> html::Badge {
    html::badge(rule.mode.into_str(), if rule.mode == AccessMode::Enforce { "good" } else { "warn" })
}

#[derive(Template)]
#[template(path = "parts/denials.html")]
pub(crate) struct DenialTable<'a> {
    me: &'a Viewer,
    items: &'a [DenialCount],
}

impl HtmlSafe for DenialTable<'_> {}

pub(crate) const fn denials<'a>(me: &'a Viewer, items: &'a [DenialCount]) -> DenialTable<'a> {
    DenialTable { me, items }
}
