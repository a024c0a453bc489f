//! The templates and their functions. Every value is escaped.

use hub_types::access::MANAGER_PREFIX;
use hub_types::target_reason;
use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, Error, ErrorKind, State, UndefinedBehavior, Value};

use crate::{chart, commands, filters, permissions, random};

macro_rules! files {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!(concat!("../templates/", $name)))),+] };
}

const FILES: &[(&str, &str)] = files![
    "access.html",
    "access_parts.html",
    "audit.html",
    "base.html",
    "breakers.html",
    "cluster.html",
    "dead_letters.html",
    "dead_letters_preview.html",
    "login.html",
    "message.html",
    "messages.html",
    "out_of_order.html",
    "overview.html",
    "parts.html",
    "problem.html",
    "result.html",
    "saga.html",
    "sagas.html",
    "schedule.html",
    "schedules.html",
    "search_parts.html",
    "service.html",
    "services.html",
    "session.html",
    "sign_in.html",
    "timeline.html",
    "topics.html",
    "traffic.html",
    "transaction.html",
    "transactions.html",
];

/// All templates.
pub(crate) fn load() -> Environment<'static> {
    let mut templates = Environment::new();
    // The API leaves out what does not apply.
    templates.set_undefined_behavior(UndefinedBehavior::Chainable);
    #[expect(clippy::expect_used, reason = "only custom delimiters can be invalid")]
    let syntax = SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).build().expect("valid syntax");
    templates.set_syntax(syntax);
    templates.add_filter("time", |value: Value| filters::time(&value));
    templates.add_filter("ago", |value: Value| filters::ago(&value));
    templates.add_filter("next_try", |value: Value| filters::next_try(&value));
    templates.add_filter("millis", |value: Value| filters::millis(&value));
    templates.add_filter("count", |value: Value| filters::count(&value));
    templates.add_filter("bytes", |value: Value| filters::bytes(&value));
    templates.add_filter("words", |value: Value| filters::words(&value));
    templates.add_filter("sentence", |value: String, name: Option<String>| {
        filters::sentence(&value, name.as_deref())
    });
    templates.add_filter("elapsed", filters::elapsed);
    templates.add_filter("rate", filters::rate);
    templates.add_filter("percent", filters::percent);
    templates.add_filter("shorten", filters::shorten);
    templates.add_filter("correlation_id", filters::correlation_id);
    templates.add_filter("pretty", hub_types::raw_json::pretty);
    templates.add_filter("target_reason", |response: &str| {
        target_reason::from_response(response)
            .map_or_else(|| response.to_owned(), |reason| target_reason::shortened(&reason))
    });
    templates.add_filter("sparkline", |values: Vec<f64>| {
        chart::sparkline(&values).map_err(|error| Error::new(ErrorKind::InvalidOperation, error.to_string()))
    });
    // For attributes: unlike `tojson`, escaped like all text.
    templates.add_filter("json", |value: Value| serde_json::to_string(&value).unwrap_or_default());
    templates.add_global("cli", commands::template_functions());
    templates.add_function("form_key", random::form_key);
    templates.add_function("curl", curl);
    templates.add_function("command_line", command_line);
    templates.add_function("may", may);
    templates.add_test("manager", |by: Option<&str>| by.is_some_and(|by| by.starts_with(MANAGER_PREFIX)));
    templates.add_function("sees_message", sees_message);
    templates.add_function("opens", opens);
    for (name, text) in FILES {
        if let Err(error) = templates.add_template(name, text) {
            // A test loads them all.
            debug_assert!(false, "{error:#}");
        }
    }
    templates
}

fn text(state: &State<'_, '_>, name: &str) -> String {
    state.lookup(name).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

fn caller(state: &State<'_, '_>, what: &str) -> Option<Value> {
    state.lookup("me").and_then(|me| me.get_attr(what).ok())
}

/// `curl(method, path, body)`: the call with `curl`.
fn curl(state: &State<'_, '_>, method: &str, path: &str, body: Option<&str>) -> String {
    let with_token = caller(state, "needs_token").is_some_and(|needs| needs.is_true());
    commands::curl(&text(state, "origin"), with_token, method, path, body.unwrap_or_default())
}

/// `command_line(command)`: the command for this node.
fn command_line(state: &State<'_, '_>, command: &str) -> String {
    commands::command(&text(state, "origin"), command)
}

/// `may(scopes, managed, own)`: whether the person has one of these space-separated scopes, or manages the
/// service `managed`. A scope for the token's own service counts only if that is `own`, which defaults to
/// `managed`.
fn may(state: &State<'_, '_>, scopes: &str, managed: Option<&str>, own: Option<&str>) -> bool {
    state.lookup("me").is_some_and(|me| {
        permissions::has_scope_for(&me, scopes, own.or(managed))
            || managed.is_some_and(|name| permissions::manages(&me, name))
    })
}

/// `sees_message(sender, target)`: whether the person may open a message between these services.
fn sees_message(state: &State<'_, '_>, sender: Option<&str>, target: Option<&str>) -> bool {
    let scopes = "messages:read messages:track messages:admin";
    [sender, target].into_iter().any(|name| may(state, scopes, name, None))
}

/// `opens(path)`: whether the person may open this page, given by its path below the console's own.
fn opens(state: &State<'_, '_>, path: &str) -> bool {
    state.lookup("me").is_some_and(|me| permissions::can_open(&me, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_templates_are_sound() {
        let templates = load();
        assert_eq!(templates.templates().count(), FILES.len());
    }

    #[test]
    fn a_search_that_has_found_nothing_goes_on_until_it_is_stopped() {
        let templates = load();
        for name in ["messages.html", "sagas.html"] {
            let render = |stop: &str| {
                let asked = minijinja::context! { stop };
                let data =
                    minijinja::context! { searched_to => "2026-11-23T08:55:00Z", next => "cursor=c", asked };
                templates.get_template(name).unwrap().render(data).unwrap()
            };

            let going_on = render("");
            assert!(
                going_on.contains("http-equiv=\"refresh\"") && going_on.contains("08:55:00"),
                "{going_on}"
            );

            let stopped = render("1");
            assert!(!stopped.contains("http-equiv") && stopped.contains("Keep searching"), "{stopped}");
        }
    }
}
