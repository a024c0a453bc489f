//! The buttons that get the deliveries to a service going again.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::command;
use hub_types::service::{ServicePause, ServiceView};
use serde_json::json;

use crate::advice::{Advice, Remedy};
use crate::button::Button;
use crate::link::path_segment;
use crate::viewer::{Viewer, is_by_manager};

/// With one of these, a person controls the deliveries to a service.
pub(crate) const SERVICE_SCOPES: &str = "services:register cluster:admin";
const BREAKER_SCOPE: &str = "breakers:admin";

const ADDRESS: &str = "‹address›";

/// Whether the hub calls the service. It is taken to if it is not known.
pub(crate) fn is_pushed(service: Option<&ServiceView>) -> bool {
    !service.is_some_and(|service| matches!(service.delivery.mode.as_str(), "pull" | "topic"))
}

/// Whether the team of the service may end this pause. That of an operator needs an operator.
pub(crate) fn is_own_pause(pause: &ServicePause, service: &str) -> bool {
    is_by_manager(&pause.by) || pause.by == service || pause.reason == "gone"
}

pub(crate) struct Remedies<'a> {
    pub(crate) me: &'a Viewer,
    /// The name of the service.
    pub(crate) name: &'a str,
    /// The page after a button.
    pub(crate) then: String,
}

impl<'a> Remedies<'a> {
    fn service_button(&self, id: &str, label: &str, method: Method, call: &str) -> Button<'a> {
        let path = format!("/services/{}/{call}", path_segment(self.name));
        Button::new(self.me, id, label).call(method, path).then(&self.then)
    }

    fn breaker_button(&self, call: &str, label: &str) -> Button<'a> {
        let path = format!("/circuit-breakers/{}/{call}", path_segment(self.name));
        Button::new(self.me, call, label).call(Method::POST, path).body("{}").then(&self.then)
    }

    /// The caller says who may.
    pub(crate) fn resume(&self, label: &str) -> Button<'a> {
        self.service_button("resume", label, Method::PUT, "resume")
            .command(command::services_resume(self.name))
            .tone("main")
            .done("resumed")
    }

    pub(crate) fn retry(&self, label: &str) -> Button<'a> {
        self.service_button("retry", label, Method::POST, "retry")
            .allowed(self.me.may(SERVICE_SCOPES, self.name))
            .command(command::services_retry(self.name))
            .done("reset")
    }

    pub(crate) fn test(&self) -> Button<'a> {
        self.service_button("test", "Send a test message", Method::POST, "test")
            .allowed(self.me.has_for(SERVICE_SCOPES, self.name))
            .command(command::services_test(self.name))
            .show(format!("Test message for {}", self.name))
            .without_reason()
    }

    fn new_secret(&self) -> Button<'a> {
        let name = self.name;
        self.service_button("secret", "Make a new secret", Method::POST, "secret/rotate")
            .allowed(self.me.has_for(SERVICE_SCOPES, name))
            .command(command::services_rotate_secret(name))
            .confirm(format!(
                "Deliveries are signed with the new secret from now on, and with the old one for a while, too. \
                 The next page shows the new secret once: set it in {name}."
            ))
            .show(format!("The new secret of {name}"))
            .service(name)
    }

    pub(crate) fn reset_breaker(&self) -> Button<'a> {
        self.breaker_button("reset", "Try now")
            .allowed(self.me.may(BREAKER_SCOPE, self.name))
            .command(command::breakers_reset(self.name))
            .done("reset")
    }

    /// Ends the mode of the circuit breaker that `actor` has set.
    pub(crate) fn release_breaker(&self, actor: Option<&str>) -> Button<'a> {
        let is_own = actor.is_some_and(is_by_manager) && self.me.manages(self.name);
        self.breaker_button("auto", "Let it decide again")
            .allowed(is_own || self.me.has(BREAKER_SCOPE))
            .command(command::breakers_auto(self.name))
    }

    pub(crate) fn register(&self) -> AddressForm<'a> {
        self.address(&format!("Register {}", self.name), "main", None)
    }

    /// Gives the service, or one of its instances, another address.
    pub(crate) fn address(&self, label: &str, tone: &'static str, instance: Option<&str>) -> AddressForm<'a> {
        let name = self.name;
        let button = Button::new(self.me, "address", label)
            .allowed(self.me.has_for(SERVICE_SCOPES, name))
            .call(Method::POST, "/services/register?operator=true")
            .tone(tone)
            .then(&self.then)
            .done("registered")
            .without_reason();

        match instance {
            Some(id) => {
                let body = json!({"name": name, "instances": [{"id": id, "url": ADDRESS}]});
                AddressForm { button: button.body(body), name, input: "text:instances/0/url" }
            }
            None => {
                let body = json!({"name": name, "url": ADDRESS});
                let button = button.body(body).command(command::services_register(name, ADDRESS));
                AddressForm { button, name, input: "text:url" }
            }
        }
    }

    /// The steps that help against the cause of a failure.
    pub(crate) fn for_advice(&self, advice: Option<&Advice>, service: Option<&ServiceView>) -> Cures<'a> {
        let advice_for = |remedy| advice.filter(|advice| advice.cure == remedy);
        Cures {
            address: advice_for(Remedy::Address)
                .map(|advice| self.address("Correct the address", "", advice.instance.as_deref())),
            secret: advice_for(Remedy::Secret).map(|_| self.new_secret()),
            test: is_pushed(service).then(|| self.test()),
        }
    }
}

#[derive(Template)]
#[template(path = "parts/address.html")]
pub(crate) struct AddressForm<'a> {
    button: Button<'a>,
    name: &'a str,
    /// The name of the field for the address.
    input: &'static str,
}

impl HtmlSafe for AddressForm<'_> {}

#[derive(Template)]
#[template(path = "parts/cures.html")]
pub(crate) struct Cures<'a> {
    address: Option<AddressForm<'a>>,
    secret: Option<Button<'a>>,
    test: Option<Button<'a>>,
}

impl HtmlSafe for Cures<'_> {}
