//! The `message-hub` commands that the API and the console offer. A test of the command line parses each with
//! its own definitions.

use std::fmt::Display;

use crate::message::MessageView;
use crate::raw_json::compact;
use crate::shell::quote;

macro_rules! commands {
    ($($(#[$attribute:meta])* $name:ident($($value:ident),*) = $pattern:literal;)+) => {
        /// The pattern of each command; see [`render`].
        pub const PATTERNS: &[&str] = &[$($pattern),+];

        $(
            #[doc = concat!("`message-hub ", $pattern, "`")]
            #[must_use]
            $(#[$attribute])*
            pub fn $name($($value: impl Display),*) -> String {
                render($pattern, &[$($value.to_string()),*])
            }
        )+
    };
}

commands! {
    overview() = "overview";
    whoami() = "whoami";
    show_token() = "whoami --show-token";
    login() = "login";
    explain(code) = "explain {}";
    health(url) = "health --url={}";

    messages_get(id) = "messages get {}";
    #[expect(clippy::too_many_arguments, reason = "one for each option")]
    messages_list(status, target, sender, tenant, message_type, correlation_id, ordering_key, since) =
        "messages list --status={} --target={} --sender={} --tenant={} --type={} --correlation-id={} --ordering-key={} --since={}";
    messages_retrying_of_tenant(target, tenant) = "messages list --target={} --tenant={} --status=retrying";
    messages_of_key(target, key) = "messages list --target={} --ordering-key={}";
    messages_confirm(id) = "messages confirm {}";
    messages_discard(id) = "messages discard {}";
    messages_cancel(id) = "messages cancel {}";
    messages_cancel_flow(service, sender, tenant, rate) = "messages cancel --service={} --sender={} --tenant={} --rate={}";
    messages_ack(id) = "messages ack {}";
    messages_nack(id, attempt) = "messages nack {} --attempt={}";
    messages_resend(id) = "messages resend {}";

    dead_letters_list(service) = "dead-letters list --service={}";
    dead_letters_replay(id) = "dead-letters replay {}";
    dead_letters_discard(id) = "dead-letters discard {}";
    #[expect(clippy::too_many_arguments, reason = "one for each option")]
    dead_letters_replay_all(service, sender, message_type, tenant, reason, error, target_reason, after, before, out_of_order) =
        "dead-letters replay --service={} --sender={} --type={} --tenant={} --dead-reason={} --exact-error={} --target-reason={} --after={} --before={} --out-of-order={}";
    #[expect(clippy::too_many_arguments, reason = "one for each option")]
    dead_letters_discard_all(service, sender, message_type, tenant, reason, error, target_reason, after, before) =
        "dead-letters discard --service={} --sender={} --type={} --tenant={} --dead-reason={} --exact-error={} --target-reason={} --after={} --before={}";
    dead_letters_stop_job(job) = "dead-letters jobs {} --stop";

    services_list(status, tag) = "services list --status={} --tag={}";
    services_get(name) = "services get {}";
    services_health(name) = "services health {}";
    services_backlog(name) = "services backlog {}";
    services_blocked_keys(name) = "services blocked-keys {}";
    services_test(name) = "services test {}";
    services_register(name, address) = "services register {} {}";
    services_limit_concurrency(name, count) = "services limit {} --max-concurrency {}";
    services_limit_floor(name, count) = "services limit {} --min-concurrency {}";
    services_flows(name) = "services flows {}";
    services_limit_tenants(name, count) = "services limit {} --tenant-concurrency {}";
    services_limit_rate(name, rate) = "services limit {} --rate {}";
    services_unset(name, setting) = "services unset {} {}";
    services_pause(name) = "services pause {}";
    services_resume(name) = "services resume {}";
    services_retry(name) = "services retry {}";
    services_rotate_secret(name) = "services secret rotate {}";

    access_list() = "access list";
    access_denials() = "access denials";
    topics_list() = "topics list";
    topics_get(name) = "topics get {}";
    topics_create(name) = "topics create {}";
    topics_delete(name) = "topics delete {}";
    topics_subscribe(name, service) = "topics subscribe {} {}";
    topics_unsubscribe(name, service) = "topics unsubscribe {} {}";

    schedules_list() = "schedules list";
    schedules_get(name) = "schedules get {}";
    schedules_run(name) = "schedules run {}";
    schedules_enable(name) = "schedules enable {}";
    schedules_disable(name) = "schedules disable {}";
    schedules_delete(name) = "schedules delete {}";

    breakers_list(state) = "breakers list --state={}";
    breakers_show(service) = "breakers show {}";
    breakers_reset(service) = "breakers reset {}";
    breakers_auto(service) = "breakers auto {}";

    transactions_list(status, participant, stuck) = "transactions list --status={} --participant={} --stuck?";
    transactions_stuck() = "transactions list --stuck";
    transactions_show(id) = "transactions show {}";
    transactions_commit(id) = "transactions commit {}";
    transactions_rollback(id) = "transactions rollback {}";
    transactions_resolve(id, branch, note) = "transactions resolve {} {} --note={}";
    transactions_resume() = "transactions resume";

    sagas_list(status) = "sagas list --status={}";
    sagas_get(id) = "sagas get {}";
    sagas_retry(id) = "sagas retry {}";
    sagas_retry_confirmed(id) = "sagas retry {} --nothing-undone";
    sagas_signal(id, step) = "sagas signal {} --step={}";
    sagas_signal_value(id, step, value) = "sagas signal {} --step={} --value={}";
    sagas_reject(id, step, reason) = "sagas signal {} --step={} --reject={}";
    sagas_retry_waiting() = "sagas retry --waiting --nothing-undone";
    sagas_abort(id) = "sagas abort {}";
    sagas_resolve(id, step, outcome, note) = "sagas resolve {} --step={} --outcome={} --note={}";

    cluster_status() = "cluster status";
    cluster_drain(node) = "cluster drain {}";
    cluster_remove(node) = "cluster remove {}";
    cluster_undrain(node) = "cluster undrain {}";
    config_show() = "config show";
    cluster_resume() = "cluster resume";
    cluster_finish_upgrade() = "cluster upgrade --finish";
}

/// The pattern of [`messages_send`].
pub const SEND_PATTERN: &str = "messages send --keep-reply? --sender={} --target={} --type={} --ordering-key={} --tenant={} --replaces={} \
     --priority={} --max-retries={} --metadata={} --content={}";

/// Stands for an address that only the reader knows. `services register` refuses it.
pub const ADDRESS_PLACEHOLDER: &str = "URL";

/// The command that replaces a dead letter with a message that has this `content`.
#[must_use]
pub fn messages_send(message: &MessageView<'_>, content: &str) -> String {
    let values = [
        if message.keep_reply { "true".to_owned() } else { String::new() },
        message.sender_service.to_string(),
        message.target_service.to_string(),
        message.message_type.to_string(),
        message.ordering_key.as_deref().unwrap_or_default().to_owned(),
        message.tenant.as_deref().unwrap_or_default().to_owned(),
        message.id.to_string(),
        message.priority.to_string(),
        message.max_retries.map(|retries| retries.to_string()).unwrap_or_default(),
        message.metadata.as_deref().map(|json| compact(json.get())).unwrap_or_default(),
        content.to_owned(),
    ];
    render(SEND_PATTERN, &values)
}

/// Fills a pattern with values, in their order. `{}` is an argument, `--name={}` an option, and `--name?` a
/// flag. An option or a flag is left out if its value is empty or missing.
#[must_use]
pub fn render(pattern: &str, values: &[String]) -> String {
    let mut values = values.iter();
    let mut next = || values.next().map(String::as_str).filter(|value| !value.is_empty());
    let words = pattern.split(' ').filter_map(|word| {
        if word == "{}" {
            Some(quote(next().unwrap_or_default()))
        } else if let Some(option) = word.strip_suffix("={}") {
            // After a space, a leading dash would begin another option. The console puts any text in place of
            // ‹name›.
            next().map(|value| {
                format!("{option}{}{}", if value.starts_with(['-', '‹']) { '=' } else { ' ' }, quote(value))
            })
        } else if let Some(flag) = word.strip_suffix('?') {
            next().map(|_| flag.to_owned())
        } else {
            Some(word.to_owned())
        }
    });
    format!("message-hub {}", words.collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_and_empty_options_are_left_out() {
        assert_eq!(services_get("a;b"), "message-hub services get 'a;b'");
        assert_eq!(services_list("", "-x y"), "message-hub services list --tag='-x y'");
        assert_eq!(
            transactions_list("", "bank", "true"),
            "message-hub transactions list --participant bank --stuck"
        );
    }
}
