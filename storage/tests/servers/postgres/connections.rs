//! The TLS modes and the hosts of a URL mean what they do in libpq.

use hub_storage::postgres::{PreparedDatabase, SetupError, prepare};
use hub_test_servers::{ClosedPort, Kind, Server};
use tokio::net::TcpListener;

use super::harness::{Node, TestDatabase, deadline, wait_until};

/// Two authorities, and a certificate for `server` that the first one signed.
const MAKE_CERTIFICATES: &str = "cd /tmp && new='-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes' && \
     for one in right wrong; do openssl req -x509 $new -keyout $one.key -out $one.pem -subj /CN=$one -days 2; done && \
     openssl req $new -keyout server.key -out server.csr -subj /CN=server && echo subjectAltName=DNS:server >names && \
     openssl x509 -req -in server.csr -CA right.pem -CAkey right.key -CAcreateserial -days 2 -extfile names -out server.pem";

async fn connect(url: String) -> Result<PreparedDatabase, SetupError> {
    prepare(&url.into(), deadline()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_verifying_mode_refuses_a_certificate_of_another_authority() {
    let server = Server::launch(Kind::Postgres).await.unwrap();
    server.exec(&["sh", "-c", MAKE_CERTIFICATES]).await.unwrap();
    for set in ["ssl_cert_file = '/tmp/server.pem'", "ssl_key_file = '/tmp/server.key'", "ssl = on"] {
        server.sql(&format!("ALTER SYSTEM SET {set}")).await.unwrap();
    }
    server.restart().await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    for name in ["right.pem", "wrong.pem"] {
        std::fs::write(
            folder.path().join(name),
            server.exec(&["cat", &format!("/tmp/{name}")]).await.unwrap(),
        )
        .unwrap();
    }
    let folder = folder.path().display();
    let login =
        |host: &str, query: &str| connect(format!("{}?hostaddr=127.0.0.1&host={host}&{query}", server.url()));
    let mut untrusted =
        ["sslmode=verify-ca", "sslmode=verify-full", "sslrootcert=system"].map(String::from).to_vec();
    for mode in ["require", "verify-ca", "verify-full"] {
        let trusted = format!("sslmode={mode}&sslrootcert={folder}/right.pem");
        login("server", &trusted).await.unwrap();
        assert_eq!(login("other", &trusted).await.is_err(), mode == "verify-full", "{mode}");
        untrusted.push(trusted.replace("right.pem", "wrong.pem"));
    }
    for query in untrusted {
        let error = login("server", &query).await.unwrap_err();
        assert!(error.to_string().contains("UnknownIssuer"), "{query}: {error}");
    }

    server.exec(&["sh", "-c", "sed -i 's/^host /hostssl /' $PGDATA/pg_hba.conf"]).await.unwrap();
    server.sql("SELECT pg_reload_conf()").await.unwrap();
    wait_until("the server admits only TLS", || async { login("server", "sslmode=disable").await.is_err() })
        .await;
    login("server", "sslmode=allow").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_several_hosts_the_primary_is_used_whatever_comes_before_it() {
    let db = TestDatabase::empty().await;
    let (login, place) = db.url.split_once('@').unwrap();
    let (_, name) = place.split_once('/').unwrap();
    let standby = Server::launch(Kind::Postgres).await.unwrap();
    standby.sql(&format!("CREATE DATABASE {name}")).await.unwrap();
    standby.exec(&["sh", "-c", "touch $PGDATA/standby.signal"]).await.unwrap();
    standby.restart().await.unwrap();
    let closed = ClosedPort::reserve().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let unusable = format!("{},127.0.0.1:{}", closed.address().unwrap(), standby.port());

    for (attrs, reason) in [("any", "is a standby"), ("read-write", "is read-only")] {
        let error =
            connect(format!("{login}@{unusable}/{name}?target_session_attrs={attrs}")).await.unwrap_err();
        assert!(!error.is_permanent() && error.to_string().contains(reason), "{error}");
    }
    connect(format!("{login}@{},{unusable},{place}", silent.local_addr().unwrap())).await.unwrap();
    let node = Node::start(&format!("{login}@{unusable},{place}"), 1);
    node.accept(node.message("target")).await.unwrap();
    assert_eq!(db.query_i64("SELECT count(*) FROM messages").await, 1);

    // A failover. The two servers share no data, so the second needs the tables.
    standby.sql("SELECT pg_promote()").await.unwrap();
    let promoted = TestDatabase { url: format!("{login}@127.0.0.1:{}/{name}", standby.port()) };
    connect(promoted.url.clone()).await.unwrap();
    let admin = TestDatabase { url: db.url.replace(name, "postgres") };
    admin.sql(&format!("DROP DATABASE {name} WITH (FORCE)")).await;
    wait_until("the node follows", || async { node.accept(node.message("target")).await.is_ok() }).await;
    assert!(promoted.query_i64("SELECT count(*) FROM messages").await > 0);
    node.stop().await;
}
