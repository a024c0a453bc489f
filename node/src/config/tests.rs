//! Layers, unknown keys, secrets, and settings that depend on each other.

use std::io::Write;

use hub_core::error::code;

use super::*;

fn env(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

const KEY: &str = "0123456789abcdef0123456789abcdef";

#[test]
fn defaults_are_valid_and_documented() {
    let empty = file("");
    let loaded = load(&Inputs { file: Some(empty.path().into()), ..Inputs::default() }).unwrap();
    assert_eq!(loaded.config.rest.listen.port(), 8200);
    assert!(KEYS.iter().all(|key| !key.doc.is_empty()));
}

#[test]
fn the_default_file_says_the_defaults() {
    let plain = default_toml();
    // Only settings have no space between the `#` and the text.
    let uncommented: String = plain
        .lines()
        .map(|line| line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')).unwrap_or(line))
        .fold(String::new(), |text, line| text + line + "\n");
    let written = file(&uncommented);
    let loaded = load(&Inputs { file: Some(written.path().into()), ..Inputs::default() }).unwrap();
    assert_eq!(loaded.origins.len(), KEYS.len());
    let empty = file("");
    let defaults = load(&Inputs { file: Some(empty.path().into()), ..Inputs::default() }).unwrap();
    assert_eq!(format!("{:?}", loaded.config), format!("{:?}", defaults.config));
}

#[test]
fn later_layers_win() {
    let written = file("[rest]\nlisten = \"127.0.0.1:1\"\nmax_connections = 5\n[log]\nlevel = \"warn\"\n");
    let flags = ServeFlags { rest: Some("127.0.0.1:3".to_owned()), ..ServeFlags::default() };
    let loaded = load(&Inputs {
        file: Some(written.path().into()),
        env: env(&[
            ("MESSAGE_HUB_REST__LISTEN", "127.0.0.1:2"),
            ("LOG_LEVEL", "debug"),
            ("MAX_RETRIES", "3"),
        ]),
        flags: flags.overrides(),
        ..Inputs::default()
    })
    .unwrap();
    assert_eq!(loaded.config.rest.listen.port(), 3);
    assert_eq!(loaded.config.rest.max_connections, Some(5));
    assert_eq!(&*loaded.config.log.level, "debug");
    assert_eq!(loaded.config.delivery.max_retries, 3);
    assert_eq!(loaded.origins["rest.listen"].source, Source::Flag("--rest".to_owned()));
}

#[test]
fn every_mistake_is_reported_with_its_place() {
    let written = file("[rest]\nlissten = \"x\"\nheader_timeout = \"soon\"\n[nonsense]\na = 1\n");
    let errors = load(&Inputs {
        file: Some(written.path().into()),
        env: env(&[
            ("MESSAGE_HUB_RAFT__EXPECT", "many"),
            ("MESSAGE_HUB_X__Y", "1"),
            ("TRANSACTION_TIMEOUT", "soon"),
        ]),
        flags: ServeFlags { set: vec!["a.b=c".to_owned()], ..ServeFlags::default() }.overrides(),
        ..Inputs::default()
    })
    .unwrap_err();
    let text = errors.to_string();
    for wanted in [
        "rest.lissten: is not a setting; did you mean rest.listen?",
        "line 2",
        "rest.header_timeout: must be a duration",
        "line 3",
        "nonsense: is not a setting",
        "raft.expect: must be a whole number",
        "environment variable MESSAGE_HUB_RAFT__EXPECT",
        "x.y: is not a setting",
        "transactions.timeout: must be a duration",
        "a.b: is not a setting",
        "flag --set",
    ] {
        assert!(text.contains(wanted), "{wanted} is missing in:\n{text}");
    }
}

#[test]
fn one_mistake_hides_no_other() {
    let written = file(
        "[messages]\nmax_age = \"5 fortnights\"\nmin_free_percent = 120\n[raft]\nexpect = \"many\"\n\
         peers = [\"127.0.0.1:8301\"]\n[limits]\ncaller_burst = 5\n",
    );
    let errors = load(&Inputs { file: Some(written.path().into()), ..Inputs::default() }).unwrap_err();
    let named: Vec<&str> = errors.0.iter().map(|problem| problem.key.as_str()).collect();
    // Nobody knows whether `peers` fits an `expect` that cannot be read.
    let wrong = ["raft.expect", "messages.max_age", "messages.min_free_percent", "limits.caller_burst"];
    assert_eq!(named, wrong, "{errors}");
}

#[test]
fn the_defaults_of_breakers_have_short_names_and_ranges() {
    let empty = file("");
    let load = |timeout: &str, threshold: &str| {
        let env = env(&[("CIRCUIT_BREAKER_TIMEOUT", timeout), ("CIRCUIT_BREAKER_THRESHOLD", threshold)]);
        load(&Inputs { file: Some(empty.path().into()), env, ..Inputs::default() })
    };
    let breakers = load("30s", "7").unwrap().config.breakers;
    assert_eq!((breakers.timeout.0, breakers.threshold), (std::time::Duration::from_secs(30), 7));
    for (timeout, threshold) in [("500ms", "5"), ("2h", "5"), ("1500ms", "5"), ("60s", "0"), ("60s", "1001")]
    {
        let text = load(timeout, threshold).unwrap_err().to_string();
        assert!(text.contains("breakers."), "{timeout} {threshold}: {text}");
    }
}

#[test]
fn what_is_shown_marks_what_a_running_node_takes_over_and_is_a_file_itself() {
    let written = file("[rest]\nmax_in_flight = 5\n[raft]\ncluster_name = \"shop\"\n");
    let inputs =
        |file: &tempfile::NamedTempFile| Inputs { file: Some(file.path().into()), ..Inputs::default() };
    let loaded = load(&inputs(&written)).unwrap();
    let text = show(&loaded);
    let place = written.path().display();
    for line in [
        "max_connections = \"\"  # reload".to_owned(),
        format!("max_in_flight = 5  # {place} line 2; reload"),
        format!("cluster_name = \"shop\"  # {place} line 4"),
        "profile = \"default\"".to_owned(),
    ] {
        assert!(text.lines().any(|shown| shown == line), "{line:?} is missing: {text}");
    }
    let again = load(&inputs(&file(&text))).unwrap();
    assert_eq!(format!("{:?}", again.config), format!("{:?}", loaded.config));
}

#[test]
fn secrets_come_by_value_or_by_file_and_are_never_shown() {
    let empty = file("");
    let secret = file(&format!("{KEY}\n"));
    let by_file = env(&[("SECRET_KEY_FILE", secret.path().to_str().unwrap()), ("CLUSTER_KEY", KEY)]);
    let loaded =
        load(&Inputs { file: Some(empty.path().into()), env: by_file, ..Inputs::default() }).unwrap();
    assert_eq!(loaded.config.auth.secret_key.as_ref().unwrap().expose(), KEY);
    assert!(!show(&loaded).contains(KEY));
    assert!(!format!("{loaded:?}").contains(KEY));

    let both = env(&[("SECRET_KEY_FILE", secret.path().to_str().unwrap()), ("SECRET_KEY", KEY)]);
    let errors =
        load(&Inputs { file: Some(empty.path().into()), env: both, ..Inputs::default() }).unwrap_err();
    assert!(errors.to_string().contains("unset one of the two"));
}

#[test]
fn urls_of_servers_are_secrets_of_the_right_scheme() {
    let empty = file("");
    let loaded = |value: &str| {
        load(&Inputs {
            file: Some(empty.path().into()),
            env: env(&[("DATABASE_URL", value)]),
            ..Inputs::default()
        })
    };
    let fine = loaded("postgres://hub:hunter2@db:5432/hub").unwrap();
    assert!(fine.config.postgres.url.is_some());
    assert!(!show(&fine).contains("hunter2") && !format!("{fine:?}").contains("hunter2"));
    for wrong in ["mysql://hub:hunter2@db/hub", "hunter2", "db:5432"] {
        let refused = loaded(wrong).unwrap_err().to_string();
        assert!(refused.contains("postgres.url: must be a URL such as postgres://"), "{refused}");
        assert!(!refused.contains(wrong), "{refused}");
    }
}

#[test]
fn a_broker_stands_in_front_of_a_database() {
    let empty = file("");
    let loaded = |pairs: &[(&str, &str)]| {
        load(&Inputs { file: Some(empty.path().into()), env: env(pairs), ..Inputs::default() })
    };
    let database = ("DATABASE_URL", "postgres://hub@db/hub");
    let broker = ("RABBITMQ_URL", "amqp://hub:hunter2@mq/%2f");
    let fine = loaded(&[database, broker, ("QUEUE_PREFIX", "shop")]).unwrap();
    assert!(!show(&fine).contains("hunter2") && show(&fine).contains("queue_prefix = \"shop\""));
    let alone = loaded(&[broker]).unwrap_err().to_string();
    assert!(alone.contains("rabbitmq.url: needs postgres.url (DATABASE_URL)"), "{alone}");
    let wrong = loaded(&[database, ("RABBITMQ_URL", "http://hub:hunter2@mq")]).unwrap_err().to_string();
    assert!(wrong.contains("rabbitmq.url: must be") && !wrong.contains("hunter2"), "{wrong}");
    let dotted = loaded(&[database, broker, ("QUEUE_PREFIX", "a.b")]).unwrap_err().to_string();
    assert!(dotted.contains("rabbitmq.queue_prefix: must be 1 to 64"), "{dotted}");
}

#[test]
fn a_short_key_has_its_own_code() {
    let empty = file("");
    let errors = load(&Inputs {
        file: Some(empty.path().into()),
        env: env(&[("SECRET_KEY", "short")]),
        ..Inputs::default()
    })
    .unwrap_err();
    assert_eq!(errors.code(), code::NO_KEY);
    assert!(!errors.to_string().contains("\"short\""));
}

#[test]
fn a_second_key_needs_a_first_one() {
    let empty = file("");
    let other = format!("other {KEY}");
    let load = |pairs: &[(&str, &str)]| {
        load(&Inputs { file: Some(empty.path().into()), env: env(pairs), ..Inputs::default() })
    };
    let alone = load(&[("OTHER_CLUSTER_KEY", other.as_str())]).unwrap_err().to_string();
    assert!(alone.contains("raft.other_cluster_key: ") && alone.contains("no first key"), "{alone}");
    for first in ["CLUSTER_KEY", "SECRET_KEY"] {
        load(&[(first, KEY), ("OTHER_CLUSTER_KEY", other.as_str())]).unwrap();
    }
}

#[test]
fn settings_that_do_not_fit_each_other_are_refused() {
    let empty = file("");
    let refused = |flags: ServeFlags| {
        load(&Inputs { file: Some(empty.path().into()), flags: flags.overrides(), ..Inputs::default() })
            .unwrap_err()
    };
    let exposed = refused(ServeFlags { raft: Some("0.0.0.0:8300".to_owned()), ..ServeFlags::default() });
    assert_eq!(exposed.code(), code::PLAIN_PEERS);
    let shared = refused(ServeFlags { rest: Some("127.0.0.1:8300".to_owned()), ..ServeFlags::default() });
    assert!(shared.to_string().contains("raft.listen: must have another port"), "{shared}");
    let lonely = refused(ServeFlags { expect: Some(3), ..ServeFlags::default() });
    assert!(lonely.to_string().contains("raft.expect: needs raft.peers"));
    let large = refused(ServeFlags {
        set: vec!["messages.max_content_bytes=4MiB".to_owned()],
        ..ServeFlags::default()
    });
    assert!(large.to_string().contains("messages.max_content_bytes: must be between"));
}

#[test]
fn a_node_that_formed_its_cluster_can_be_told_to_join() {
    let forming = file("[raft]\nexpect = 2\npeers = [\"127.0.0.1:1\", \"127.0.0.1:2\"]\n");
    let flags = ServeFlags { rejoin: true, join: vec!["127.0.0.1:2".to_owned()], ..ServeFlags::default() };
    let inputs = Inputs { file: Some(forming.path().into()), flags: flags.overrides(), ..Inputs::default() };
    let raft = load(&inputs).unwrap().config.raft;
    assert_eq!((raft.expect, raft.join.len()), (2, 1));
}

#[test]
fn a_redis_url_is_a_secret_and_must_be_one() {
    let empty = file("");
    let with = |name: &str, value: &str| {
        let env = env(&[(name, value)]);
        load(&Inputs { file: Some(empty.path().into()), env, ..Inputs::default() })
    };
    let secret = file("rediss://:hush@cache/3\n");
    let by_file = secret.path().to_string_lossy().into_owned();
    for (name, value) in [
        ("REDIS_URL", "redis://:hush@cache:7000/1"),
        ("MESSAGE_HUB_REDIS__URL", "rediss://:hush@cache"),
        ("REDIS_URL_FILE", by_file.as_str()),
    ] {
        let loaded = with(name, value).unwrap();
        assert!(loaded.config.redis.url.is_some());
        assert!(!show(&loaded).contains("hush") && show(&loaded).contains("<redacted>"));
    }
    for wrong in ["http://:hush@cache", "hush", "redis://", "redis://:hush@cache/one", "amqp://hush@cache"] {
        let errors = with("REDIS_URL", wrong).unwrap_err();
        assert_eq!(errors.code(), code::CONFIG);
        let text = errors.to_string();
        assert!(text.contains("redis.url: must") && text.contains("REDIS_URL"), "{text}");
        assert!(!text.contains("hush"), "{text}");
    }
}

#[test]
fn a_share_of_the_disk_that_stays_free_is_less_than_all_of_it() {
    let empty = file("");
    let free = |percent: &str| {
        let env = env(&[("MESSAGE_HUB_MESSAGES__MIN_FREE_PERCENT", percent)]);
        let loaded = load(&Inputs { file: Some(empty.path().into()), env, ..Inputs::default() });
        loaded.map(|loaded| loaded.config.messages.min_free_percent)
    };
    assert_eq!((free("0").unwrap(), free("99").unwrap()), (0, 99));
    for wrong in ["100", "300"] {
        let text = free(wrong).unwrap_err().to_string();
        assert!(text.contains("messages.min_free_percent: must be between 0 and 99"), "{text}");
    }
}

#[test]
fn limits_and_servers_must_fit() {
    let empty = file("");
    for (setting, expected) in [
        ("limits.caller_burst=5", "limits.caller_burst: needs limits.caller_per_second"),
        ("limits.target_per_second=1000001", "limits.target_per_second: must be between 0 and 1000000"),
        ("redis.prefix={x}", "redis.prefix: must be"),
        ("redis.timeout=1m", "redis.timeout: must be between"),
        ("redis.ca_file=/no/such", "redis.ca_file: /no/such cannot be read"),
        ("redis.ca_file=/dev/null", "redis.ca_file: needs a redis.url of rediss://"),
        ("rabbitmq.ca_file=/no/such", "rabbitmq.ca_file: /no/such cannot be read"),
        ("rabbitmq.ca_file=/dev/null", "rabbitmq.ca_file: needs a rabbitmq.url of amqps://"),
    ] {
        let flags = ServeFlags { set: vec![setting.to_owned()], ..ServeFlags::default() }.overrides();
        let inputs = Inputs { file: Some(empty.path().into()), flags, ..Inputs::default() };
        let text = load(&inputs).unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_value_without_quotes_is_one_problem_with_its_cure() {
    let read = |text: &str| {
        let written = file(text);
        load(&Inputs { file: Some(written.path().into()), ..Inputs::default() }).unwrap_err()
    };
    for value in ["127.0.0.1:8200", "localhost:8200 # here", "[::]:8200", "[::1]"] {
        let errors = read(&format!("[rest]\nlisten = {value}\n"));
        let details: Vec<&str> = errors.0.iter().map(|problem| problem.detail.as_str()).collect();
        assert_eq!(details, ["the value of listen must be in quotes"]);
        assert!(errors.to_string().contains("line 2"), "{errors}");
    }
    let twice = read("[rest]\nmax_connections = 5\nmax_connections = 6\n").to_string();
    assert!(twice.contains("syntax") && !twice.contains("quotes"), "{twice}");
}

#[test]
fn a_section_within_another_is_read_from_every_layer() {
    let written =
        file("[raft]\nexpect = 0\n[raft.tls]\nca_file = \"/a\"\n[rest]\ntls.cert_file = \"/b\"\ntls = 1\n");
    let twice = load(&Inputs { file: Some(written.path().into()), ..Inputs::default() }).unwrap_err();
    assert!(twice.to_string().contains("syntax"), "{twice}");
    let written = file("[raft]\nexpect = 0\n[raft.tls]\nca_file = \"/a\"\n[rest]\ntls.cert_file = \"/b\"\n");
    let set = vec!["rest.tls.key_file=/c".to_owned()];
    let inputs = Inputs {
        file: Some(written.path().into()),
        env: env(&[("MESSAGE_HUB_RAFT__TLS__KEY_FILE", "/d")]),
        flags: ServeFlags { set, ..ServeFlags::default() }.overrides(),
        ..Inputs::default()
    };
    let loaded = load(&inputs).unwrap();
    let raft = &loaded.config.raft_tls;
    let rest = &loaded.config.rest_tls;
    let all = [&raft.ca_file, &rest.cert_file, &rest.key_file, &raft.key_file];
    assert_eq!(all.map(|path| path.as_ref().unwrap().to_str().unwrap()), ["/a", "/b", "/c", "/d"]);
    assert!(show(&loaded).contains("[raft.tls]\nmode = \"off\"\n"));
}

#[test]
fn a_port_that_encrypts_needs_files_that_fit() {
    const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/tests/fixtures/tls");
    let empty = file("");
    let load = |settings: &[&str]| {
        let set = settings.iter().map(|setting| setting.replace('~', FIXTURES)).collect();
        let flags = ServeFlags { set, ..ServeFlags::default() }.overrides();
        load(&Inputs { file: Some(empty.path().into()), flags, ..Inputs::default() })
    };
    let [cert, key, ca] = ["cert_file=~/server.pem", "key_file=~/server.key", "ca_file=~/authority.pem"]
        .map(|file| format!("raft.tls.{file}"));
    let everywhere = "raft.listen=0.0.0.0:8300";
    load(&["raft.tls.mode=require", &cert, &key, &ca, everywhere]).unwrap();
    for (settings, expected) in [
        (&["raft.tls.mode=on"][..], "raft.tls.mode: must be one of off, allow, require"),
        (&["raft.tls.moed=off"], "did you mean raft.tls.mode?"),
        (&["raft.tls.mode=allow"], "raft.tls.ca_file: is needed with raft.tls.mode = allow"),
        (&["rest.tls.mode=require"], "rest.tls.key_file: is needed with rest.tls.mode = require"),
        (&["raft.tls.mode=allow", &cert, &key, &ca, everywhere], "raft.listen: is not a loopback address"),
        (
            &["raft.tls.mode=allow", &cert, &ca, "raft.tls.key_file=~/server.pem"],
            "server.pem cannot be used: it holds no private key",
        ),
        (&["raft.tls.mode=allow", &cert, &key, "raft.tls.ca_file=/no/such"], "/no/such cannot be used"),
    ] {
        let text = load(settings).unwrap_err().to_string();
        assert!(text.contains(expected), "{settings:?}: {text}");
    }
}

#[test]
fn proxy_variables_in_either_case_count_only_if_the_proxy_is_enabled() {
    let empty = file("");
    let route = |pairs: &[(&str, &str)]| {
        let loaded = load(&Inputs { file: Some(empty.path().into()), env: env(pairs), ..Inputs::default() });
        let proxies = loaded.map_err(|errors| errors.to_string())?.config.proxy.proxies();
        let proxy = proxies.for_url(&"https://login.test".parse().unwrap());
        Ok::<_, String>(proxy.map_or_else(|| "direct".to_owned(), |proxy| proxy.uri().to_string()))
    };
    let on = ("MESSAGE_HUB_PROXY__ENABLED", "true");
    let (upper, lower) = (("HTTPS_PROXY", "upper:1"), ("https_proxy", "lower:1"));
    let socks = ("HTTP_PROXY", "socks5://hub:hush@proxy");
    assert_eq!(route(&[upper, socks]).unwrap(), "direct");
    assert_eq!(route(&[on, lower]).unwrap(), "http://lower:1/");
    assert_eq!(route(&[on, upper, lower]).unwrap(), "http://upper:1/");
    assert_eq!(route(&[on, upper, ("no_proxy", "a, .test")]).unwrap(), "direct");
    assert!(route(&[on]).unwrap_err().contains("needs HTTPS_PROXY"));
    let error = route(&[on, socks]).unwrap_err();
    assert!(error.contains("SOCKS") && !error.contains("hush"), "{error}");
}

#[test]
fn tracing_settings_count_where_there_is_a_collector() {
    let empty = file("");
    let with = |pairs: &[(&str, &str)]| {
        load(&Inputs { file: Some(empty.path().into()), env: env(pairs), ..Inputs::default() })
    };
    let wrong = [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "a secret"),
        ("OTEL_TRACES_SAMPLER", "xray"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", "/nowhere.pem"),
    ];
    assert!(with(&wrong).is_ok(), "they may be meant for other programs");
    let collector = [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:4317")];
    let errors = with(&[&collector[..], &wrong[..3]].concat()).unwrap_err().to_string();
    assert!(errors.contains("OTEL_EXPORTER_OTLP_HEADERS"), "{errors}");
    let warnings = with(&[collector[0], wrong[0], wrong[2]]).unwrap().warnings;
    let doubted: Vec<_> = warnings.iter().map(|warning| &warning.key).collect();
    assert_eq!(doubted, ["tracing.protocol", "tracing.sampler"]);
    for off in [("OTEL_SDK_DISABLED", "TRUE"), ("OTEL_TRACES_EXPORTER", "none")] {
        let loaded = with(&[&[collector[0], off][..], &wrong].concat()).unwrap();
        assert!(loaded.config.tracing.settings().validate().unwrap().is_none());
    }
    assert!(!errors.contains("a secret"), "{errors}");
    let errors = with(&[collector[0], wrong[3]]).unwrap_err().to_string();
    assert!(errors.contains("tracing.ca_file: /nowhere.pem cannot be read"), "{errors}");
    let loaded = with(&[collector[0], ("OTEL_EXPORTER_OTLP_HEADERS", "key=hush")]).unwrap();
    assert!(!show(&loaded).contains("hush"), "{}", show(&loaded));
}

#[test]
fn dead_letters_are_kept_for_a_month_or_for_ever() {
    const AGE: &str = "MESSAGE_HUB_MESSAGES__DEAD_LETTER_RETENTION";
    const BYTES: &str = "MESSAGE_HUB_MESSAGES__DEAD_LETTER_BYTES";
    let empty = file("");
    let with = |pairs: &[(&str, &str)]| {
        load(&Inputs { file: Some(empty.path().into()), env: env(pairs), ..Inputs::default() })
    };
    let kept = |pairs| {
        let loaded = with(pairs).unwrap();
        let messages = &loaded.config.messages;
        (messages.dead_letter_age_limit().map(|age| age.as_secs() / 3_600), messages.dead_letter_byte_limit())
    };
    assert_eq!(kept(&[]), (Some(30 * 24), Some(4 << 30)));
    assert_eq!(kept(&[(AGE, "90d"), (BYTES, "20GiB")]), (Some(90 * 24), Some(20 << 30)));
    assert_eq!(kept(&[(AGE, "0"), (BYTES, "0")]), (None, None));
    for wrong in [(AGE, "59m"), (BYTES, "4")] {
        let problems = with(&[wrong]).unwrap_err().to_string();
        assert!(problems.contains("must be 0, or "), "{wrong:?}: {problems}");
    }
}
