//! The top of the page of a service: how it is doing, why, and the buttons that help.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::breaker::BreakerView;
use hub_types::command;
use hub_types::service::{BlockedKeyView, ServicePause, ServiceView};
use hub_types::stats::ServiceStats;

use super::ServicePage;
use crate::advice::{Advice, Remedy, advise};
use crate::button::Button;
use crate::html::{self, Badge};
use crate::parts::remedies::{AddressForm, Cures, Remedies, SERVICE_SCOPES, is_own_pause};
use crate::{text, time};

#[derive(Template)]
#[template(path = "service/state.html")]
pub(super) struct State<'a> {
    page: &'a ServicePage,
    name: &'a str,
    own: Option<&'a ServiceStats>,
    advice: Option<Advice>,
    remedies: Remedies<'a>,
}

impl HtmlSafe for State<'_> {}

impl<'a> State<'a> {
    pub(super) fn new(page: &'a ServicePage) -> Self {
        Self {
            page,
            name: &page.name,
            own: page.own_stats(),
            advice: page.failed.as_ref().and_then(advise),
            remedies: Remedies { me: &page.me, name: &page.name, then: page.here() },
        }
    }

    fn is_deleted_topic(&self) -> bool {
        self.own.is_some_and(|own| own.deleted_topic)
    }

    fn is_paused(&self) -> bool {
        self.page.service.as_ref().is_some_and(|service| service.paused)
    }

    fn pause(&self) -> Option<&ServicePause> {
        self.page.service.as_ref()?.pause.as_ref()
    }

    /// The circuit breaker, if it holds deliveries back.
    fn open_breaker(&self) -> Option<&BreakerView> {
        let open = ["open", "probe_due", "half_open", "forced_open"];
        self.page.breaker.as_ref().filter(|breaker| open.contains(&breaker.effective_state.as_str()))
    }

    /// The circuit breaker, if somebody holds it open.
    fn held_breaker(&self) -> Option<&BreakerView> {
        self.open_breaker().filter(|breaker| breaker.effective_state == "forced_open")
    }

    fn is_held_back(&self) -> bool {
        self.is_paused() || self.open_breaker().is_some()
    }

    fn badge(&self) -> Option<Badge> {
        let page = self.page;
        match &page.service {
            Some(service) if page.is_pushed() => Some(page.health_badge(&service.status)),
            Some(_) => page.topic.is_none().then(|| html::badge("pull", "")),
            None if self.is_deleted_topic() => Some(html::badge("deleted", "bad")),
            None if page.is_hidden => None,
            None => Some(html::badge("not registered", if page.only_sends() { "" } else { "bad" })),
        }
    }

    /// The size of the backlog, with the words for one message or for many.
    fn waiting(&self, one: &str, many: &str) -> String {
        let depth = self.page.backlog.as_ref().map(|backlog| backlog.depth);
        format!("{} {}", text::count(depth), text::plural(depth, one, many))
    }

    fn keys_behind_dead_letters(&self) -> Vec<&BlockedKeyView> {
        self.page.keys.iter().flat_map(|keys| &keys.items).filter(|key| key.cause == "dead_letter").collect()
    }

    fn pause_button(&self) -> Button<'_> {
        let name = self.name;
        Button::new(&self.page.me, "pause", "Pause deliveries")
            .allowed(self.page.me.may(SERVICE_SCOPES, name))
            .call(Method::PUT, format!("/services/{name}/pause"))
            .command(command::services_pause(name))
            .confirm(format!("Messages for {name} wait until somebody resumes deliveries."))
            .then(self.page.here())
            .done("paused")
    }

    fn resume_button(&self) -> Button<'_> {
        let me = &self.page.me;
        let is_own = self.pause().is_some_and(|pause| is_own_pause(pause, self.name));
        let is_allowed = if is_own { me.may(SERVICE_SCOPES, self.name) } else { me.has(SERVICE_SCOPES) };
        self.remedies.resume("Resume deliveries").allowed(is_allowed)
    }

    fn offers_retry(&self) -> bool {
        self.page.depth() > 0 && self.page.topic.is_none() && !self.is_held_back()
    }

    /// Not if the cures below have it.
    fn offers_test(&self) -> bool {
        self.page.is_pushed()
            && (self.is_paused() || (self.advice.is_none() && self.open_breaker().is_none()))
    }

    /// For a service with one instance, and not if the cures below have it.
    fn address_form(&self, service: &ServiceView) -> Option<AddressForm<'_>> {
        let [instance] = service.instances.as_slice() else { return None };
        let is_cure = self.advice.as_ref().is_some_and(|advice| advice.cure == Remedy::Address);
        (service.paused || !is_cure)
            .then(|| self.remedies.address("Change the address", "", Some(&instance.id)))
    }

    fn delete_topic_button(&self) -> Button<'_> {
        let (me, name) = (&self.page.me, self.name);
        let mut warning = "Its subscriptions end, and publications to it are refused.".to_owned();
        if let Some(backlog) = self.page.backlog.as_ref().filter(|backlog| !backlog.schedules.is_empty()) {
            warning =
                format!("{warning} These schedules still send to it: {}.", text::list(&backlog.schedules));
        }

        Button::new(me, "delete", "Delete")
            .allowed(me.has("cluster:admin") || (me.manages(name) && me.has("topics:manage")))
            .call(Method::DELETE, format!("/topics/{name}"))
            .command(command::topics_delete(name))
            .tone("danger")
            .confirm(warning)
            .then("/ui/topics")
    }

    fn breaker_button(&self) -> Option<Button<'_>> {
        let breaker = self.page.breaker.as_ref()?;
        let button = if self.held_breaker().is_some() {
            self.remedies.release_breaker(breaker.actor.as_deref())
        } else if self.page.is_pushed() && self.page.depth() > 0 && breaker.mode == "auto" {
            self.remedies.reset_breaker()
        } else {
            return None;
        };
        Some(button.tone("main"))
    }

    fn cures(&self) -> Cures<'_> {
        self.remedies.for_advice(self.advice.as_ref(), self.page.service.as_ref())
    }
}
