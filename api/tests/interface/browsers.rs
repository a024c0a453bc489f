//! What browsers need: sessions, calls from pages of other origins, and compressed answers.

use std::time::Duration;

use hub_api::auth::{Grant, issue};
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::time::Timestamp;

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, SECRET, admin, token};

const SESSION: &str = "/api/v1/session";
const SERVICES: &str = "/api/v1/services";
const WATCH: &str = "/api/v1/services/watch";
const PAGE: &str = "https://console.example.com";

#[tokio::test]
async fn a_browser_signs_in_and_watches() {
    let harness = Harness::new();
    let signed =
        harness.call(Call::post(SESSION).token(&token("shop", &[Scope::ServicesRead]))).await.expect(204);
    let set = signed.header("set-cookie").unwrap();
    assert!(set.contains("; HttpOnly; SameSite=Lax; Secure"), "{set}");
    let cookie = set.split(';').next().unwrap();
    let page = |call: Call| call.header("cookie", cookie).header("sec-fetch-site", "same-origin");
    harness.call(page(Call::get(WATCH))).await.expect(200);
    let beyond = harness.call(page(Call::put("/api/v1/services/stock/pause"))).await;
    beyond.expect(403).rejected(code::SCOPE);
    let other = Call::get(WATCH).header("cookie", cookie).header("sec-fetch-site", "same-site");
    harness.call(other).await.expect(401).rejected(code::NO_TOKEN);
    let wrong = page(Call::get(WATCH)).token("nonsense");
    harness.call(wrong).await.expect(401).rejected(code::BAD_TOKEN);
    let out = harness.call(Call::delete(SESSION)).await.expect(204);
    assert!(out.header("set-cookie").unwrap().ends_with("Max-Age=0"));
}

#[tokio::test]
async fn only_a_good_token_that_fits_becomes_a_session() {
    let harness = Harness::new();
    harness.call(Call::post(SESSION)).await.expect(401).rejected(code::NO_TOKEN);
    harness.call(Call::post(SESSION).token("nonsense")).await.expect(401).rejected(code::BAD_TOKEN);
    let audience = "x".repeat(3_000);
    let grant = Grant {
        subject: "shop",
        scopes: &[],
        issued_at: Timestamp::from_millis(NOW_MS),
        lifetime: Duration::from_secs(60),
        audience: Some(&audience),
        issuer: None,
    };
    let long = issue(SECRET, &grant).unwrap();
    harness.call(Call::post(SESSION).token(&long)).await.expect(413).rejected(code::TOO_LARGE);
    let open = Harness::open();
    assert_eq!(open.call(Call::post(SESSION)).await.expect(204).header("set-cookie"), None);
}

#[tokio::test]
async fn pages_of_listed_origins_may_call() {
    let preflight = || {
        let call =
            Call::new(axum::http::Method::OPTIONS, SERVICES).header("access-control-request-method", "GET");
        call.header("access-control-request-headers", "authorization")
    };
    let closed = Harness::new();
    closed.raw(preflight().header("origin", PAGE)).await.expect(405);
    let harness = Harness::with(|options| options.cors_origins = vec![PAGE.to_owned()]);
    let allowed = |response: &crate::harness::TestResponse| {
        response.header("access-control-allow-origin").map(str::to_owned)
    };
    let response = harness.raw(preflight().header("origin", PAGE)).await.expect(200);
    assert_eq!(allowed(&response).as_deref(), Some(PAGE));
    assert_eq!(response.header("access-control-allow-headers"), Some("authorization"));
    for (origin, expected) in [(PAGE, Some(PAGE)), ("https://other.example.com", None)] {
        // The page can read refusals, too.
        for (call, status) in [(Call::get(SERVICES).admin(), 200), (Call::get(SERVICES), 401)] {
            let response = harness.call(call.header("origin", origin)).await.expect(status);
            assert_eq!(allowed(&response).as_deref(), expected);
            assert_eq!(response.header("access-control-allow-credentials"), None);
        }
    }
}

#[tokio::test]
async fn large_answers_are_compressed() {
    let harness = Harness::new();
    let get = |path: &str, accepted: &str| {
        harness.raw(Call::get(path).token(&admin()).header("accept-encoding", accepted))
    };
    let plain = get("/openapi.json", "identity").await.expect(200);
    for accepted in ["gzip", "br;q=1, gzip;q=0.5", "gzip, deflate, br, zstd"] {
        let response = get("/openapi.json", accepted).await.expect(200);
        assert_eq!(response.header("content-encoding"), Some("gzip"), "{accepted}");
        assert!(response.header("vary").unwrap().contains("accept-encoding"));
        assert!(response.bytes.len() * 4 < plain.bytes.len(), "{accepted}: {}", response.bytes.len());
    }
    assert_eq!(get("/openapi.json", "br, zstd").await.expect(200).bytes, plain.bytes);
    for refused in ["identity;q=0", "deflate, *;q=0", "gzip, identity; q=0.0"] {
        assert_eq!(get("/livez", refused).await.expect(200).text(), "ok", "{refused}");
    }
    let stream =
        Call::get(WATCH).admin().header("accept", "text/event-stream").header("accept-encoding", "gzip");
    harness.hub.shutdown().announce();
    assert_eq!(harness.call(stream).await.expect(200).header("content-encoding"), None);
}
