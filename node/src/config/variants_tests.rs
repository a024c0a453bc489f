//! Values as editors, spreadsheets, shells, Docker and Windows leave them: each must give the same result as
//! the clean value, or a message that names the cause.

use std::io::Write as _;

use hub_core::parse;

use super::*;

const KEY: &str = "0123456789abcdef0123456789abcdef";
const AUTHORITY: &str = include_str!("../../../cli/tests/fixtures/tls/authority.pem");
const AUDIENCE: (&str, &str) = ("MESSAGE_HUB_AUTH__AUDIENCE", "hub");

/// Settings, each with a clean value.
const CLEAN: &[(&str, &str)] = &[
    ("SECRET_KEY", KEY),
    ("CLUSTER_KEY", KEY),
    ("DATABASE_URL", "postgres://hub:hush@db:5432/hub"),
    ("REDIS_URL", "redis://:hush@cache:6379/1"),
    ("QUEUE_PREFIX", "shop"),
    ("JWKS_URL", "https://id.example/keys"),
    ("LOG_LEVEL", "debug"),
    ("LOG_REQUESTS", "true"),
    ("MAX_CONTENT_BYTES", "2MiB"),
    ("MAX_RETRIES", "3"),
    ("TRANSACTION_TIMEOUT", "30s"),
    ("ALLOWED_TARGETS", "10.0.0.0/8,127.0.0.0/8"),
    ("MESSAGE_HUB_LOG__FORMAT", "json"),
    ("MESSAGE_HUB_NODE__DATA", "/srv/no/such/folder"),
    ("MESSAGE_HUB_RAFT__CLUSTER_NAME", "shop"),
    ("MESSAGE_HUB_RAFT__ADVERTISE", "hub-1:8300"),
    ("MESSAGE_HUB_RAFT__JOIN", "127.0.0.1:8301,127.0.0.1:8302"),
    ("MESSAGE_HUB_RAFT__PROFILE", "wan"),
    ("MESSAGE_HUB_REST__LISTEN", "127.0.0.1:9000"),
    ("MESSAGE_HUB_REST__ADVERTISE", "http://hub-1:8200"),
];

/// What programs leave around a value; `~` stands for the value.
const PADDINGS: &[&str] = &[
    "~ ",
    " ~",
    "~\r",
    "~\r\n",
    "\t~\n",
    "\"~\"",
    "'~'",
    "\"~\" \r",
    "\u{feff}~",
    "\u{feff}\"~\"\r\n",
    "~\u{a0}",
    "\u{200e}~",
    "\u{201c}~\u{201d}",
];

/// A setting, its clean value, and other ways to write it.
const EQUIVALENTS: &[(&str, &str, &[&str])] = &[
    ("LOG_LEVEL", "warn", &["warning", "WARNING", "Warn"]),
    ("LOG_LEVEL", "error", &["CRITICAL", "crit", "fatal", "emerg", "ERR", "Error"]),
    ("LOG_LEVEL", "info", &["", " ", "\r", "\"\"", "information", "Information", "notice", "INFO"]),
    ("LOG_LEVEL", "info,hub_raft=debug", &["INFO, hub_raft=DEBUG", "information,hub_raft=Debug,"]),
    ("LOG_LEVEL", "warn,lapin", &["WARNING, lapin"]),
    ("LOG_LEVEL", "hub_raft::group,hyper_util", &["hub_raft::group, hyper_util"]),
    ("LOG_REQUESTS", "true", &["True", "TRUE", "yes", "Yes", "ON", "1", "y"]),
    ("MESSAGE_HUB_REST__OPEN_DOCS", "false", &["False", "FALSE", "No", "off", "0", "n"]),
    ("MESSAGE_HUB_LOG__FORMAT", "json", &["JSON", "Json"]),
    ("MESSAGE_HUB_RAFT__PROFILE", "wan", &["WAN", "Wan"]),
    ("TRANSACTION_TIMEOUT", "30s", &["30", "30 s", "30S", "30sec", "30 Seconds", "0.5m", "30000ms"]),
    ("CIRCUIT_BREAKER_TIMEOUT", "90s", &["90", "1m30s", "1m 30s", "1.5m", "1 Min 30 Sec"]),
    ("MESSAGE_HUB_MESSAGES__RETENTION", "7d", &["1w", "7D", "7 days", "168h", "604800s"]),
    ("MESSAGE_HUB_MESSAGES__RETENTION", "5months", &["5mo", "5 MO"]),
    ("MESSAGE_HUB_NODE__DRAIN_DELAY", "0s", &["0"]),
    ("MAX_CONTENT_BYTES", "1MiB", &["1Mi", "1M", "1m", "1mib", "1 MiB", "1024k", "1048576", "1_048_576"]),
    ("MAX_CONTENT_BYTES", "1536KiB", &["1.5MiB", "1.5 mib", "1.50M"]),
    ("MAX_CONTENT_BYTES", "2MB", &["2mb", "2 MB", "2000kB", "2000000", "2000000 bytes"]),
    ("MESSAGE_HUB_REST__MAX_IN_FLIGHT", "5000", &["05000", "5_000", "+5000"]),
    (
        "ALLOWED_TARGETS",
        "10.0.0.0/8,127.0.0.0/8",
        &[
            "10.0.0.0/8, 127.0.0.0/8",
            "10.0.0.0/8,127.0.0.0/8,",
            "\"10.0.0.0/8\",\"127.0.0.0/8\"",
            "[\"10.0.0.0/8\", \"127.0.0.0/8\"]",
            "10.0.0.0/8\r\n127.0.0.0/8\r\n",
        ],
    ),
    (
        "DATABASE_URL",
        "postgres://hub@db/hub?application_name=a@b",
        &["'postgres://hub@db/hub?application_name=a@b'"],
    ),
];

/// A setting, a wrong value, and the expected message.
const REJECTED: &[(&str, &str, &str)] = &[
    ("LOG_LEVEL", "inof", "must be error, warn, info, debug or trace, not inof"),
    ("LOG_LEVEL", "info,hub_raft=loud", "not loud"),
    ("LOG_LEVEL", "very_loud", "must be error, warn, info, debug or trace, not very_loud"),
    ("LOG_LEVEL", "info,hub_rafts", "not hub_rafts"),
    ("TRANSACTION_TIMEOUT", "half an hour", "must be a duration such as"),
    ("MESSAGE_HUB_MESSAGES__RETENTION", "7", "7 has no unit: write 7s for seconds"),
    ("MESSAGE_HUB_MESSAGES__RETENTION", "5M", "write 5m for minutes, or 5mo for months"),
    ("MESSAGE_HUB_MESSAGES__MIN_FREE_DISK", "500", "a bare number is in bytes"),
    ("TRANSACTION_TIMEOUT", "1,5m", "must be a duration such as"),
    ("TRANSACTION_TIMEOUT", "PT30S", "must be a duration such as"),
    ("TRANSACTION_TIMEOUT", "00:00:30", "must be a duration such as"),
    ("MESSAGE_HUB_REST__MAX_IN_FLIGHT", "5,000", "in digits only, such as 5000"),
    ("MESSAGE_HUB_REST__MAX_IN_FLIGHT", "5.000", "in digits only, such as 5000"),
    ("MESSAGE_HUB_REST__MAX_IN_FLIGHT", "5 000", "in digits only, such as 5000"),
    ("MESSAGE_HUB_REST__MAX_IN_FLIGHT", "many", "must be a whole number"),
    ("MAX_CONTENT_BYTES", "1.000", "1.000 is not a whole number of bytes"),
    ("MAX_CONTENT_BYTES", "1,5MiB", "must be a number of bytes such as"),
    ("MAX_CONTENT_BYTES", "large", "must be a number of bytes such as"),
    ("LOG_REQUESTS", "maybe", "must be true or false"),
    ("ALLOWED_TARGETS", "10.0.0.0/8;127.0.0.0/8", "must be a network such as"),
    ("DATABASE_URL", "postgres://u:hush@ss/w@host/db", "@ as %40"),
    ("DATABASE_URL", "postgres://u:12/hush@host/db", "/ as %2F"),
    ("DATABASE_URL", "postgres://u:12#hush@host/db", "# as %23"),
    ("DATABASE_URL", "postgres://u:hu?sh@host/db", "? as %3F"),
    ("REDIS_URL", "redis://:hush/w@cache", "@ as %40"),
    ("JWKS_URL", "id.example/keys", "must be an https URL"),
    ("SECRET_KEY", "\"short\"", "must have at least 32 bytes"),
];

fn empty() -> tempfile::NamedTempFile {
    file(b"")
}

fn file(bytes: &[u8]) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    file
}

fn with(pairs: &[(&str, &str)]) -> Result<Loaded, ConfigErrors> {
    let file = empty();
    let env = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    load(&Inputs { file: Some(file.path().into()), env, ..Inputs::default() })
}

/// The meaning of a whole configuration, secrets included.
fn meaning(loaded: &Loaded) -> String {
    let config = &loaded.config;
    let secrets =
        [&config.auth.secret_key, &config.raft.cluster_key, &config.postgres.url, &config.redis.url];
    format!("{config:?} {:?}", secrets.map(|secret| secret.as_ref().map(Secret::expose)))
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// One text as different programs save it.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let windows = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    vec![
        windows.clone().into(),
        marked.clone().into(),
        format!("\u{feff}{text}").into(),
        text.replace('\n', "\r").into(),
        format!("{text}\n\n").into(),
        text.trim_end().into(),
        utf16(&marked, u16::to_le_bytes),
        utf16(&marked, u16::to_be_bytes),
        utf16(&windows, u16::to_le_bytes),
        utf16(text, u16::to_be_bytes),
    ]
}

#[test]
fn what_surrounds_a_value_does_not_count() {
    for (name, clean) in CLEAN {
        let wanted = meaning(&with(&[(name, clean), AUDIENCE]).unwrap());
        assert_ne!(wanted, meaning(&with(&[AUDIENCE]).unwrap()), "{name} has no effect");
        for around in PADDINGS {
            let text = around.replace('~', clean);
            let found =
                with(&[(name, &text), AUDIENCE]).unwrap_or_else(|error| panic!("{name}={text:?}: {error}"));
            assert_eq!(meaning(&found), wanted, "{name}={text:?}");
        }
    }
}

#[test]
fn a_value_can_be_written_in_several_ways() {
    for (name, clean, others) in EQUIVALENTS {
        let wanted = meaning(&with(&[(name, clean)]).unwrap());
        for text in *others {
            let found = with(&[(name, text)]).unwrap_or_else(|error| panic!("{name}={text:?}: {error}"));
            assert_eq!(meaning(&found), wanted, "{name}={text:?}");
        }
    }
}

#[test]
fn what_is_ambiguous_is_refused_with_its_cause() {
    for (name, text, message) in REJECTED {
        let error = with(&[(name, text)]).unwrap_err().to_string();
        assert!(error.contains(message) && error.contains(name), "{name}={text:?}: {error}");
        assert!(!error.contains("hush"), "{error}");
    }
}

#[test]
fn a_configuration_file_is_read_as_it_was_saved() {
    let load = |bytes: &[u8]| {
        let file = file(bytes);
        load(&Inputs { file: Some(file.path().into()), ..Inputs::default() })
    };
    let text =
        "[log]\nlevel = \"Warning \"\n[transactions]\ntimeout = 30\n[raft]\ncluster_name = \"caf\u{e9}\"\n";
    let wanted = meaning(&load(text.as_bytes()).unwrap());
    assert!(wanted.contains("\"warn\"") && wanted.contains("caf\u{e9}"));
    for bytes in saved(text) {
        assert_eq!(meaning(&load(&bytes).unwrap()), wanted, "{bytes:?}");
    }
    let error = load(b"[log]\n# Caf\xe9\n").unwrap_err().to_string();
    assert!(error.contains("byte 0xE9 in line 2 is not UTF-8: save the text as UTF-8"), "{error}");
}

#[test]
fn a_secret_file_is_read_as_it_was_saved() {
    let read = |name: &str, bytes: &[u8]| {
        let file = file(bytes);
        with(&[(name, &file.path().to_string_lossy())])
    };
    let wanted = meaning(&with(&[("SECRET_KEY", KEY)]).unwrap());
    for bytes in saved(&format!("{KEY}\n")).iter().chain(&saved(&format!("'{KEY}' \n"))) {
        assert_eq!(meaning(&read("SECRET_KEY_FILE", bytes).unwrap()), wanted, "{bytes:?}");
    }
    for (name, bytes, message) in [
        ("DATABASE_URL_FILE", &b""[..], "is empty"),
        ("DATABASE_URL_FILE", b"\xef\xbb\xbf\r\n", "is empty"),
        ("DATABASE_URL_FILE", b"postgres://hub:hush\xe9@db/hub", "byte 0xE9 in line 1 is not UTF-8"),
        ("SECRET_KEY_FILE", b"\n", "is empty"),
    ] {
        let error = read(name, bytes).unwrap_err().to_string();
        assert!(error.contains(message) && error.contains(name) && !error.contains("hush"), "{error}");
    }
    assert!(read("OTHER_SECRET_KEY_FILE", b"").is_ok(), "there is one only while the key is changed");
}

#[test]
fn authorities_are_read_as_they_were_saved() {
    let read = |bytes: &[u8]| {
        let file = file(bytes);
        let path = file.path().to_string_lossy();
        with(&[("REDIS_URL", "rediss://cache"), ("MESSAGE_HUB_REDIS__CA_FILE", &path)]).map(|_| ())
    };
    for bytes in saved(AUTHORITY) {
        read(&bytes).unwrap();
        assert_eq!(hub_tls::authorities(&bytes).unwrap().matches("BEGIN").count(), 1);
    }
    for (bytes, message) in [
        (&b""[..], "holds no certificate"),
        (b"not a certificate", "holds no certificate"),
        (AUTHORITY.get(..200).unwrap().as_bytes(), "a block is damaged"),
    ] {
        let error = read(bytes).unwrap_err().to_string();
        assert!(error.contains(message) && error.contains("redis.ca_file"), "{error}");
    }
}

#[test]
fn the_keys_of_a_provider_need_an_audience() {
    let keys =
        file(br#"{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}"#);
    let path = keys.path().to_string_lossy();
    let issuer = ("MESSAGE_HUB_AUTH__ISSUER", "https://id.example");

    for source in [
        ("JWKS_FILE", &*path),
        ("JWKS_URL", "https://id.example/keys"),
        ("MESSAGE_HUB_AUTH__DISCOVER", "true"),
    ] {
        let error = with(&[issuer, source]).map(drop).unwrap_err().to_string();
        assert!(error.contains("auth.audience") && error.contains("is required"), "{error}");

        with(&[issuer, source, AUDIENCE]).unwrap();
        with(&[issuer, source, ("MESSAGE_HUB_AUTH__ENABLED", "false")]).unwrap();
    }
}

#[test]
fn a_key_set_is_checked_as_the_node_reads_it() {
    let read = |bytes: &[u8], auth: &str| {
        let file = file(bytes);
        let path = file.path().to_string_lossy();
        with(&[("JWKS_FILE", &path), ("MESSAGE_HUB_AUTH__ENABLED", auth), AUDIENCE]).map(|_| ())
    };
    let key = r#"{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}"#;
    for bytes in saved(&format!("{{\"keys\": [{key}]}}\n")).iter().chain(&saved(&format!("{key}\n"))) {
        read(bytes, "true").unwrap_or_else(|error| panic!("{bytes:?}: {error}"));
    }
    for (text, message) in [
        (AUTHORITY, "it is PEM, not a JSON Web Key Set"),
        ("not JSON", "key set cannot be read"),
        ("{\"keys\": []}", "no key that can be used"),
    ] {
        let error = read(text.as_bytes(), "true").unwrap_err().to_string();
        assert!(error.contains(message) && error.contains("auth.jwks_file"), "{error}");
        read(text.as_bytes(), "false").unwrap();
    }
}

#[test]
fn json_is_read_as_it_was_saved_and_typed() {
    let text = "{\"a\": [1, \"x\"]}";
    let read = |text: &str| parse::json(text).map(|json| json.get().to_owned());
    for bytes in saved(&format!("{text}\n")) {
        assert_eq!(read(&parse::text(&bytes).unwrap()).unwrap(), text, "{bytes:?}");
    }
    for typed in [format!("'{text}'"), format!("\u{201c}{text}\u{201d}"), format!("`{text}`")] {
        assert_eq!(read(&typed).unwrap(), text);
    }
    assert_eq!(read("'\"text\"'").unwrap(), "\"text\"");
    for (typed, message) in [
        ("text", "a string needs quotes"),
        ("", "a string needs quotes"),
        ("{a: [1, x]}", "no quote is left"),
        ("{\u{201c}a\u{201d}: 1}", "typographic quotes"),
        ("{\"a\": 1,}", "line 1 column"),
    ] {
        let error = read(typed).unwrap_err();
        assert!(error.contains(message), "{typed}: {error}");
    }
}

#[test]
fn tokens_are_taken_as_they_were_copied() {
    for text in [
        "a.b.c",
        "a.b.c\r",
        "a.b.c\n",
        "\"a.b.c\"",
        "Bearer a.b.c",
        "bearer a.b.c ",
        "Authorization: Bearer a.b.c",
    ] {
        assert_eq!(parse::token(text).unwrap(), "a.b.c", "{text:?}");
    }
    assert_eq!(parse::token("\r").unwrap(), "");
    for text in ["a.b\n.c", "a b.c", "a.b\u{2026}"] {
        assert!(parse::token(text).unwrap_err().contains("copy it again"), "{text:?}");
    }
}

#[test]
fn a_key_also_counts_as_it_was_written() {
    let quoted = format!("'{KEY}'");
    let key = |text: &str| with(&[("SECRET_KEY", text)]).unwrap().config.auth.secret_key.unwrap();
    assert_eq!(key(KEY).keys(), [KEY]);
    assert_eq!(key(&quoted).keys(), [KEY, quoted.as_str()]);
    // Only the quotes make it long enough, but earlier versions accepted it.
    let short = "'0123456789abcdef0123456789abcd'";
    assert_eq!(key(short).keys(), [short]);
}

#[test]
fn a_duration_without_a_unit_is_refused_with_its_line() {
    let file = file(b"[messages]\nretention = 7\n");
    let error =
        load(&Inputs { file: Some(file.path().into()), ..Inputs::default() }).unwrap_err().to_string();

    assert!(error.contains("messages.retention: 7 has no unit") && error.contains("line 2"), "{error}");
}

#[test]
fn single_underscores_are_accepted_and_yield_to_the_documented_name() {
    let level = |pairs: &[(&str, &str)]| {
        let loaded = with(pairs).unwrap();
        (loaded.config.log.level.to_string(), loaded.warnings.len())
    };
    assert_eq!(level(&[("MESSAGE_HUB_LOG_LEVEL", "debug")]), ("debug".to_owned(), 0));
    assert_eq!(level(&[("MESSAGE_HUB_LOG_LEVEL", "debug"), ("LOG_LEVEL", "warn")]), ("warn".to_owned(), 1));
    // Kubernetes sets this variable for a service called message-hub.
    assert_eq!(level(&[("MESSAGE_HUB_PORT", "tcp://10.0.0.1:8200")]), ("info".to_owned(), 0));
}

#[test]
fn a_variable_that_is_no_setting_but_nearly_one_is_named() {
    for (name, meant) in [
        ("MESSAGE_HUB_DATABASE_URL", "DATABASE_URL"),
        ("MESSAGE_HUB_DATABASE_URL_FILE", "DATABASE_URL_FILE"),
        ("MESSAGE_HUB_RAFT_LISTN", "MESSAGE_HUB_RAFT_LISTEN"),
    ] {
        let warnings = with(&[(name, "x")]).unwrap().warnings;
        let message = warnings.iter().map(ToString::to_string).collect::<String>();
        assert!(
            message.contains(name) && message.ends_with(&format!("did you mean {meant}?")),
            "{name}: {message}"
        );
    }
    // Those of the command line, and what Kubernetes sets.
    for name in
        ["URL", "TOKEN", "CA_FILE", "CONFIG", "SIGNING_SECRET", "SERVICE_HOST", "SERVICE_PORT_REST", "PORT"]
    {
        assert!(with(&[(&format!("MESSAGE_HUB_{name}"), "x")]).unwrap().warnings.is_empty(), "{name}");
    }
}

#[test]
fn what_is_shown_can_be_used_as_a_file() {
    let loaded = with(&[
        ("LOG_REQUESTS", "yes"),
        ("MESSAGE_HUB_REST__MAX_IN_FLIGHT", "05000"),
        ("MESSAGE_HUB_RAFT__JOIN", "\"127.0.0.1:8301\",\"127.0.0.1:8302\""),
    ])
    .unwrap();
    let text = show(&loaded);
    for line in
        ["requests = true ", "max_in_flight = 5000 ", "join = [\"127.0.0.1:8301\", \"127.0.0.1:8302\"] "]
    {
        assert!(text.contains(line), "{line} is missing: {text}");
    }
    let again = file(text.as_bytes());
    let again = load(&Inputs { file: Some(again.path().into()), ..Inputs::default() }).unwrap();
    assert_eq!(meaning(&again), meaning(&loaded));
}

#[test]
fn a_variable_that_holds_no_text_is_named() {
    let file = empty();
    let garbled = vec![("DATABASE_URL".to_owned(), parse::utf8(b"postgres://hub:\xe9@db/hub").unwrap_err())];
    let inputs = Inputs { file: Some(file.path().into()), garbled, ..Inputs::default() };
    let error = load(&inputs).unwrap_err().to_string();
    assert!(error.contains("postgres.url: byte 0xE9") && error.contains("variable DATABASE_URL"), "{error}");
}
