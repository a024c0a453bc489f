//! Reading and checking messages.

use std::time::Duration;

use hub_core::error::FieldError;
use hub_core::message::{CheckInput, Draft, Limits, MessageInput, NewMessage};
use hub_core::time::Timestamp;
use hub_core::{id::MessageId, message::Priority};

const NOW: Timestamp = Timestamp::EPOCH;

fn now() -> Timestamp {
    NOW.plus(Duration::from_secs(1_800_000_000))
}

/// Id, time and greatest age of every message here.
fn entry() -> (MessageId, Timestamp, Duration) {
    (MessageId(uuid::Uuid::from_u128(7)), now(), Duration::from_secs(10))
}

fn check(text: &str) -> Result<NewMessage, Vec<FieldError>> {
    Draft::parse(text).unwrap().check(&Limits::default(), entry(), None)
}

fn field_errors(text: &str) -> Vec<(String, u16)> {
    let mut bad: Vec<_> =
        check(text).unwrap_err().into_iter().map(|error| (error.pointer, error.code.0)).collect();
    bad.sort();
    bad
}

fn with(more: &str) -> String {
    format!(r#"{{"sender_service":"a","target_service":"b","message_type":"t","content":1{more}}}"#)
}

#[test]
fn a_whole_message() {
    let text = r#" {"sender_service":"a","target_service":"b","message_type":"x.y", "content" : {"z": 1.0,
        "a":[1e400] } ,"metadata":{"correlation_id":"c\u0031","reply_to":"b","n":{}},"priority":9,
        "delay_seconds":60,"ttl_seconds":120,"max_retries":0,"idempotency_key":"k"}"#;
    let message = check(text).unwrap();
    assert_eq!((message.id, message.created_at), (entry().0, now()));
    assert_eq!(&*message.content, "{\"z\": 1.0,\n        \"a\":[1e400] }");
    assert_eq!(message.correlation_id.as_deref(), Some("c1"));
    assert_eq!(message.priority, Priority::new(9).unwrap());
    assert_eq!(message.deliver_at, Some(now().plus(Duration::from_secs(60))));
    assert_eq!(message.expires_at, Some(now().plus(Duration::from_secs(120))));
    assert_eq!(message.max_retries, Some(0));
    assert_eq!(message.due_at(), now().plus(Duration::from_secs(60)));
    assert_eq!(message.too_old_at, now().plus(Duration::from_secs(70)));
}

#[test]
fn every_field_is_parsed_as_it_is_serialized() {
    let input = MessageInput {
        sender_service: Some("a".into()),
        target_service: Some("b".into()),
        message_type: Some("t".into()),
        content: Some(r#"{"z": 1.0, "a":[1e400]}"#.into()),
        metadata: Some(r#"{"n": 1.0}"#.into()),
        priority: Some(1),
        delay_seconds: Some(2),
        deliver_at: Some("soon".into()),
        ttl_seconds: Some(3),
        expires_at: Some("later".into()),
        max_retries: Some(4),
        idempotency_key: Some("k".into()),
        transaction_id: Some("x".into()),
        check: Some(CheckInput { path: "/check".into() }),
        check_after_seconds: Some(5),
        topic: None,
        ordering_key: None,
        keep_reply: None,
        tenant: None,
    };
    let draft = Draft::parse(&serde_json::to_string(&input).unwrap()).unwrap();
    assert_eq!(draft.errors, []);
    assert_eq!(draft.input, input);
}

#[test]
fn null_counts_as_missing_only_for_known_fields() {
    check(&with(r#","priority":null,"deliver_at":null,"check":null,"metadata":null,"topic":null"#)).unwrap();
    assert_eq!(field_errors(&with(r#","other":null"#)), [("/other".to_owned(), 1003)]);
}

#[test]
fn names_may_have_escapes() {
    assert_eq!(check(&with(r#","pri\u006frity":7"#)).unwrap().priority, Priority::new(7).unwrap());
    assert_eq!(field_errors(&with(r#","c\u006fntent":2"#)), [("/content".to_owned(), 1003)]);
    assert_eq!(field_errors(&with(r#","\ud800":2"#)), [(String::new(), 1003)]);
}

#[test]
fn a_time_in_the_past_means_now() {
    let message = check(&with(r#","deliver_at":"2020-01-01T00:00:00Z""#)).unwrap();
    assert_eq!((message.due_at(), message.deliver_at), (now(), Some(now())));
    assert_eq!(message.too_old_at, now().plus(Duration::from_secs(10)));
}

#[test]
fn a_message_that_has_expired_is_read_for_a_repeat() {
    let check = |more: &str| {
        Draft::parse(&with(more)).unwrap().check_allowing_expired(&Limits::default(), entry(), None)
    };
    let (message, expired) = check(r#","expires_at":"2027-01-15T08:00:00Z""#).unwrap();
    assert_eq!(message.expires_at, Some(now()));
    assert_eq!(expired.unwrap().pointer, "/expires_at");
    let (_, expired) = check(r#","expires_at":"2027-01-15T08:00:01Z""#).unwrap();
    assert_eq!(expired, None);
    assert_eq!(check(r#","expires_at":"2027-01-15T08:00:00Z","priority":10"#).unwrap_err().len(), 2);
}

#[test]
fn the_sender_is_the_caller_if_it_is_not_said() {
    let text = r#"{"target_service":"b","message_type":"t","content":null}"#;
    let me = "me".parse().unwrap();
    let message = Draft::parse(text).unwrap().check(&Limits::default(), entry(), Some(&me)).unwrap();
    assert_eq!(message.sender, me);
    assert_eq!(&*message.content, "null");
    assert_eq!(field_errors(text), [("/sender_service".into(), 1003)]);
}

#[test]
fn everything_wrong_is_said_at_once() {
    let text = r#"{"sender_service":"A","target_service":"health","message_type":5,"metadata":[],"priority":10,
        "deliver_at":"soon","ttl_seconds":0,"max_retries":1.5,"ordering_key":"k","transaction_id":null,
        "topic":"x","co~n/tent":1,"priority":1}"#;
    let expected = [
        ("/content", 1003),
        ("/co~0n~1tent", 1003),
        ("/deliver_at", 1003),
        ("/max_retries", 1003),
        ("/message_type", 1003),
        ("/metadata", 1003),
        ("/ordering_key", 1003),
        ("/priority", 1003),
        ("/priority", 1003),
        ("/sender_service", 1003),
        ("/topic", 1003),
        ("/ttl_seconds", 1003),
    ];
    assert_eq!(field_errors(text), expected.map(|(pointer, code)| (pointer.to_owned(), code)));
}

#[test]
fn not_an_object_and_not_json() {
    assert_eq!(field_errors("[1]")[0], (String::new(), 1003));
    assert!(Draft::parse("{").is_err());
    assert!(Draft::parse("{} x").is_err());
}

#[test]
fn limits_are_exact() {
    let year = 365 * 24 * 3600;
    let good = [
        r#","priority":0"#.to_owned(),
        r#","max_retries":100"#.to_owned(),
        format!(r#","delay_seconds":{year}"#),
        r#","deliver_at":"2000-01-01T00:00:00Z""#.to_owned(),
        r#","expires_at":"2027-01-15T08:00:00.001Z""#.to_owned(),
        r#","metadata":{}"#.to_owned(),
        r#","metadata":{"correlation_id":null}"#.to_owned(),
        format!(r#","metadata":{{"a":"{}"}}"#, "x".repeat((16 << 10) - 8)),
    ];
    for more in good {
        check(&with(&more)).unwrap_or_else(|bad| panic!("{more}: {bad:?}"));
    }
    let entries: Vec<String> = (0..65).map(|n| format!("\"k{n}\":0")).collect();
    let bad = [
        (r#","priority":-1"#.to_owned(), "/priority", 1003),
        (r#","max_retries":101"#.to_owned(), "/max_retries", 1003),
        (r#","max_retries":"1""#.to_owned(), "/max_retries", 1003),
        (r#","max_retries":99999999999999999999"#.to_owned(), "/max_retries", 1003),
        (format!(r#","delay_seconds":{}"#, year + 1), "/delay_seconds", 1003),
        (r#","delay_seconds":-1"#.to_owned(), "/delay_seconds", 1003),
        (r#","delay_seconds":1,"deliver_at":"2027-01-15T08:00:01Z""#.to_owned(), "/delay_seconds", 1003),
        (r#","deliver_at":"2029-01-01T00:00:00Z""#.to_owned(), "/deliver_at", 1003),
        (r#","expires_at":"2027-01-15T08:00:00Z""#.to_owned(), "/expires_at", 1003),
        (r#","ttl_seconds":5,"delay_seconds":5"#.to_owned(), "/ttl_seconds", 1003),
        (r#","ttl_seconds":5,"expires_at":"2028-01-15T08:00:00Z""#.to_owned(), "/ttl_seconds", 1003),
        (r#","metadata":{"reply_to":1}"#.to_owned(), "/metadata/reply_to", 1003),
        (r#","metadata":{"a":1,"a":2}"#.to_owned(), "/metadata/a", 1003),
        (format!(r#","metadata":{{{}}}"#, entries.join(",")), "/metadata", 1003),
        (format!(r#","metadata":{{"a":"{}"}}"#, "x".repeat((16 << 10) - 7)), "/metadata", 1004),
        (r#","idempotency_key":"""#.to_owned(), "/idempotency_key", 1003),
    ];
    for (more, pointer, code) in bad {
        assert_eq!(field_errors(&with(&more)), [(pointer.to_owned(), code)], "{more}");
    }
}

#[test]
fn content_is_bounded_in_size_and_depth() {
    let message = |content: &str| {
        format!(r#"{{"sender_service":"a","target_service":"b","message_type":"t","content":{content}}}"#)
    };
    let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    let string = |length: usize| format!("\"{}\"", "x".repeat(length - 2));
    check(&message(&nested(128))).unwrap();
    assert_eq!(field_errors(&message(&nested(129))), [("/content".to_owned(), 1003)]);
    let deep_metadata = format!(r#"1,"metadata":{{"a":{}}}"#, nested(128));
    assert_eq!(field_errors(&message(&deep_metadata)), [("/metadata".to_owned(), 1003)]);
    let input = Draft::parse(&message("1")).unwrap().input;
    let unread = Draft::from(MessageInput { content: Some("[".into()), ..input });
    assert_eq!(unread.check(&Limits::default(), entry(), None).unwrap_err()[0].pointer, "/content");
    check(&message(&string(1 << 20))).unwrap();
    assert_eq!(field_errors(&message(&string((1 << 20) + 1))), [("/content".to_owned(), 1004)]);
}

#[test]
fn only_the_first_errors_are_collected() {
    let unknown: String = (0..1_400).map(|at| format!(r#""f{at}":1,"#)).collect();
    // The required fields come last, and are not reported as missing.
    let text = with("").replacen('{', &format!("{{{unknown}"), 1);
    assert_eq!(Draft::parse(&text).unwrap().errors.len(), FieldError::MAX_LISTED);
    let pointers: Vec<String> = check(&text).unwrap_err().into_iter().map(|error| error.pointer).collect();
    assert_eq!(pointers, (0..FieldError::MAX_LISTED).map(|at| format!("/f{at}")).collect::<Vec<_>>());

    let repeated = with(&format!(r#","metadata":{{{}"a":1}}"#, r#""a":1,"#.repeat(500)));
    assert_eq!(check(&repeated).unwrap_err().len(), FieldError::MAX_LISTED);
    let shape = hub_core::json::scan_first(&text, 1, 3).unwrap();
    assert_eq!(shape.members, hub_core::json::scan(&text, 1).unwrap().members[..3]);
}
