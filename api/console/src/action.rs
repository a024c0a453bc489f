//! Does what a button asks for: one call of the API. The form names it, so that a page can show the same call
//! for `curl`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use hub_types::message::AcceptedView;
use hub_types::raw_json::compact;
use serde_json::value::{RawValue, to_raw_value};

use crate::api::{ApiRequest, ApiResponse, Problem};
use crate::cookies::FormKey;
use crate::page::render;
use crate::pages::problem::{form_problem_page, problem_page};
use crate::pages::result;
use crate::query::Params;
use crate::request::PageRequest;
use crate::state::{Console, HOME};
use crate::viewer::Viewer;

const REASON: HeaderName = HeaderName::from_static("hub-reason");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The code of a refusal because the key was used for another request.
const KEY_REUSED: &str = "HUB-1204";
/// The code of a replay that needs a choice.
const OUT_OF_ORDER: &str = "HUB-1216";
/// The reason in the audit log if the person gives none.
const DEFAULT_REASON: &str = "in the console";
/// Where the calls of the API are.
const API_PREFIX: &str = "/api/v1/";

/// The members of a JSON object. Their values stay as they were written.
type Members = BTreeMap<String, Box<RawValue>>;

/// Handles a form.
///
/// - `method`, `path`, `body` and `reason` are the call's.
/// - `key` is its `Idempotency-Key`: a form that is sent twice is carried out once.
/// - `text:NAME` and `json:NAME` become members of the body; `NAME/PLACE` replaces a value inside one. They
///   must not be blank, because the call means something else without them. Only `json?:NAME` may be.
/// - All `id` together become its `filter`.
/// - `then` is the next page; `{id}` in it stands for the id of the sent message. With `show`, the answer is
///   shown first, under this title.
pub(crate) async fn submit(State(console): State<Arc<Console>>, parts: Parts, body: Bytes) -> Response {
    let request = PageRequest::new(&console, &parts);
    let form = Params::parse(&body);
    if !FormKey::matches(request.headers(), form.get("form")) {
        let detail = "the form is too old, or it did not come from this console: go back, reload the page and try again";
        return problem_page(&request, &Problem::new(StatusCode::FORBIDDEN, "Nothing was done", detail))
            .await;
    }
    let me = match Viewer::of(&request).await {
        Ok(me) => me,
        Err(problem) => return problem_page(&request, &problem).await,
    };
    match call_api(&request, &form).await.and_then(|response| next_page(&request, &me, &form, &response)) {
        Ok(response) => response,
        Err(problem) if problem.body.code == KEY_REUSED => {
            let detail = "you sent this form before, with other content: check what came of it, then reload the page and try again";
            problem_page(&request, &Problem::new(StatusCode::CONFLICT, "Nothing was done", detail)).await
        }
        Err(problem) if problem.body.code == OUT_OF_ORDER => {
            render(&request, problem.status, Some(&me), result::out_of_order(&form, &problem))
        }
        Err(problem) => form_problem_page(&request, &problem, &form).await,
    }
}

fn next_page(
    request: &PageRequest,
    me: &Viewer,
    form: &Params,
    response: &ApiResponse,
) -> Result<Response, Problem> {
    let mut then = redirect_target(form.get("then")).to_owned();
    if let Some(title) = form.get("show") {
        let page = result::page(title, response, form.get("service"), &then)?;
        return Ok(render(request, StatusCode::OK, Some(me), page));
    }

    if then.contains("{id}") {
        then = then.replace("{id}", &response.parse::<AcceptedView>()?.id.to_string());
    }
    let mark = if then.contains('?') { '&' } else { '?' };
    let done = form.select(&["done"], &[]);
    Ok(Redirect::to(&format!("{then}{mark}{done}")).into_response())
}

/// The page that follows a form: `then` if it is a page of the console, otherwise the first page.
pub(crate) fn redirect_target(then: Option<&str>) -> &str {
    let own = |then: &&str| {
        then.strip_prefix(HOME).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
    };
    let fits_header = |then: &&str| then.is_ascii() && !then.contains(char::is_control);
    then.filter(own).filter(fits_header).unwrap_or(HOME)
}

async fn call_api(request: &PageRequest, form: &Params) -> Result<ApiResponse, Problem> {
    let bad = |detail: &str| Problem::new(StatusCode::BAD_REQUEST, "Nothing was done", detail);
    let path = form.get("path").filter(|path| path.starts_with(API_PREFIX));
    let path = path.ok_or_else(|| bad("the form names no call of the API"))?;
    let method = form.get("method").and_then(|method| method.parse::<Method>().ok());
    let mut headers = HeaderMap::new();
    let reason = HeaderValue::from_bytes(form.get("reason").unwrap_or(DEFAULT_REASON).as_bytes());
    headers.insert(REASON, reason.map_err(|_| bad("the reason must be one line"))?);
    let body = request_body(form).map_err(|detail| bad(&detail))?;
    let body = body.and_then(|members| serde_json::to_string(&members).ok());
    let key = form.get("key").and_then(|key| HeaderValue::from_str(key).ok());
    headers.extend(key.map(|key| (IDEMPOTENCY_KEY, key)));
    let call = ApiRequest { method: method.unwrap_or(Method::POST), path, body, headers };
    request.call(call).await
}

/// The body; `None` if the call has none.
fn request_body(form: &Params) -> Result<Option<Members>, String> {
    let mut members: Members = match form.get("body") {
        Some(text) => {
            serde_json::from_str(text).map_err(|error| format!("the form's body is damaged: {error}"))?
        }
        None => Members::new(),
    };
    for (field, value) in form.iter() {
        let Some((kind @ ("text" | "json" | "json?"), name)) = field.split_once(':') else { continue };
        let value = value.trim();
        if value.is_empty() && kind == "json?" {
            continue;
        }
        if value.is_empty() {
            return Err("a field of the form is blank: go back and fill it in".to_owned());
        }
        let raw = if kind == "text" {
            to_raw_value(value).map_err(|error| error.to_string())?
        } else {
            let wrong = |error: serde_json::Error| format!("{name} is not valid JSON: {error}");
            let raw = RawValue::from_string(value.to_owned()).map_err(wrong)?;
            RawValue::from_string(compact(raw.get())).map_err(wrong)?
        };
        set_member(&mut members, name, raw).ok_or_else(|| format!("the form has no place for {name}"))?;
    }
    let ids: Vec<&str> = form.get_all("id").collect();
    if !ids.is_empty() {
        let filter = to_raw_value(&BTreeMap::from([("ids", ids)])).map_err(|error| error.to_string())?;
        members.insert("filter".to_owned(), filter);
    }
    Ok((form.get("body").is_some() || !members.is_empty()).then_some(members))
}

/// Puts a value in the place that `name` gives; `None` if there is no such place.
fn set_member(members: &mut Members, name: &str, raw: Box<RawValue>) -> Option<()> {
    let (member, raw) = match name.split_once('/') {
        None => (name, raw),
        Some((member, place)) => {
            let mut whole: serde_json::Value = serde_json::from_str(members.get(member)?.get()).ok()?;
            *whole.pointer_mut(&format!("/{place}"))? = serde_json::from_str(raw.get()).ok()?;
            (member, to_raw_value(&whole).ok()?)
        }
    };
    members.insert(member.to_owned(), raw);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(form: &str) -> Result<Option<String>, String> {
        request_body(&Params::parse(form.as_bytes()))
            .map(|found| found.map(|members| serde_json::to_string(&members).unwrap()))
    }

    #[test]
    fn fields_become_members_of_the_body() {
        assert_eq!(body("path=x&reason=y").unwrap(), None);
        assert_eq!(body("body={}").unwrap().unwrap(), "{}");
        let text =
            body(r#"body={"name":"a"}&text:url=http://b&json:content={"z":1.50,"a":"<"}"#).unwrap().unwrap();
        assert_eq!(text, r#"{"content":{"z":1.50,"a":"<"},"name":"a","url":"http://b"}"#);
        let text = body("json:content={%0D%0A  \"z\": [%0D%0A    \"1 2\"%0D%0A  ]%0D%0A}").unwrap().unwrap();
        assert_eq!(text, r#"{"content":{"z":["1 2"]}}"#, "spaces would count as content");
        let text = body(r#"body={"a":[{"b":""}]}&text:a/0/b=c"#).unwrap().unwrap();
        assert_eq!(text, r#"{"a":[{"b":"c"}]}"#);

        assert!(body("body={}&text:a/0/b=c").is_err());
        assert_eq!(body("id=1&id=2").unwrap().unwrap(), r#"{"filter":{"ids":["1","2"]}}"#);
        assert!(body("json:content={").unwrap_err().starts_with("content is not valid JSON"));
    }

    #[test]
    fn a_blank_field_is_refused_unless_it_is_optional() {
        // Without their fields, these would approve a step, lift a limit, and register a placeholder.
        for form in [
            r#"body={"step":"approve"}&text:reject=+"#,
            r#"body={"delivery":{"max_concurrency":null}}&json:delivery/max_concurrency="#,
            r#"body={"name":"a","url":"x"}&text:url=%C2%A0"#,
        ] {
            assert!(body(form).unwrap_err().contains("blank"), "{form}");
        }
        assert_eq!(body(r#"body={"step":"a"}&json?:value=+"#).unwrap().unwrap(), r#"{"step":"a"}"#);
        assert_eq!(body("json?:value=1").unwrap().unwrap(), r#"{"value":1}"#);
    }

    #[test]
    fn only_pages_of_the_console_come_next() {
        for (then, next) in [
            ("/ui/messages?a=b", "/ui/messages?a=b"),
            ("//other", "/ui"),
            ("/uix", "/ui"),
            ("/ui", "/ui"),
            ("/ui/ä", "/ui"),
        ] {
            assert_eq!(redirect_target(Some(then)), next);
        }
        assert_eq!(redirect_target(None), "/ui");
    }
}
