//! Tests the connection options in `store.url` against a real server.

use std::fs;

use outpost::ConfigSources;
use outpost_tests::{
    authority::Authority,
    cluster::{TestCluster, nodes},
    counters::{DURABLE, PLAIN, add, start},
    keyed::v1::CounterHandle,
    postgres::Postgres,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use sqlx::{ConnectOptions as _, postgres::PgConnectOptions};

use crate::fixture::{connection_error, start_after_rejection};

/// The name of each role says how it has to connect. `shop` can connect in any way.
const HOST_RULES: &str = "\
local all shop trust
host all admin,shop 127.0.0.1/32 trust
hostssl all tls 127.0.0.1/32 scram-sha-256
hostnossl all plain 127.0.0.1/32 trust
hostssl all certified 127.0.0.1/32 cert
";
const ROLES: &str = "CREATE ROLE tls LOGIN PASSWORD 'open/sesame' IN ROLE shop; CREATE ROLE plain LOGIN IN ROLE shop; \
                     CREATE ROLE certified LOGIN IN ROLE shop";

/// Writes `NAME.crt` and `NAME.key` like `openssl req -x509` does: a CA certificate without alternative names.
fn write_self_signed(dir: &Authority, name: &str, common_name: &str) -> [String; 2] {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = dir.write(&format!("{name}.crt"), &params.self_signed(&key).unwrap().pem());
    [certificate, dir.write(&format!("{name}.key"), &key.serialize_pem())].map(|path| path.display().to_string())
}

/// Returns `postgres://{url}`. The URL must have a query, to which the server's port is added.
fn full_url(server: &Postgres, url: &str, application: &str) -> String {
    format!("postgres://{url}&port={}&dbname=shop&application_name={application}", server.port)
}

/// Checks that the node's error, or else the protocol that the server sees it use, contains `expected`.
async fn check(server: &Postgres, url: &str, expected: &str) {
    let application = format!("{:x}", rand::random::<u64>());
    let url = full_url(server, url, &application);
    let outcome = if expected.starts_with("connected over ") {
        let (mut cluster, ..) = start(nodes(1).set("store.url", &url), PLAIN, DURABLE).await;
        let protocols = format!(
            "SELECT DISTINCT 'connected over ' || CASE WHEN client_addr IS NULL THEN 'socket' \
             ELSE coalesce(version, 'TCP') END FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) \
             WHERE application_name = '{application}'"
        );
        let protocols = server.sql(&protocols).await.join(", ");
        cluster.stop("n1").await;
        protocols
    } else {
        connection_error(ConfigSources::on_free_ports().set("store.url", &url)).await
    };
    assert!(outcome.contains(expected) && !outcome.contains("sesame"), "{url}: expected `{expected}`, got: {outcome}");
}

async fn restart_with_certificate(server: &mut Postgres, certificate: &str, key: &str) {
    server.write("server.crt", &fs::read(certificate).unwrap());
    server.write("server.key", &fs::read(key).unwrap());
    server.crash();
    server.resume().await;
}

/// Starts a node, and returns the options with which its pool connects.
async fn pool_options(url: &str) -> (TestCluster, PgConnectOptions) {
    let (sender, mut pools) = tokio::sync::mpsc::channel(1);
    let app = move || {
        let sender = sender.clone();
        let factory = move |db: outpost::Db| std::future::ready(sender.try_send(db).map_err(outpost::BoxError::from));
        outpost::App::new("shop", "1.0.0").add(outpost::Module::worker("pool", factory))
    };
    let cluster = nodes(1).set("store.url", url).start(app).await;
    (cluster, PgConnectOptions::clone(&pools.recv().await.unwrap().connect_options()))
}

#[tokio::test]
async fn pool_refuses_the_servers_that_the_store_refuses() {
    let mut server = Postgres::start().await;
    server.sql(ROLES).await;
    server.write("pg_hba.conf", HOST_RULES.as_bytes());
    server.configure("ssl = on");
    let dir = Authority::new();
    let [certificate, key] = write_self_signed(&dir, "first", "localhost");
    restart_with_certificate(&mut server, &certificate, &key).await;
    let url =
        |security: &str| full_url(&server, &format!("tls:open%2Fsesame@db?hostaddr=127.0.0.1&{security}"), "pool");
    let (_bound, with_binding) = pool_options(&url("sslmode=require&channel_binding=require")).await;
    server.sql("CREATE DATABASE other OWNER shop").await;
    let (_verified, with_root) = pool_options(
        &url(&format!("sslmode=verify-ca&sslrootcert={certificate}")).replace("dbname=shop", "dbname=other"),
    )
    .await;
    let connect =
        async |options: &PgConnectOptions| options.connect().await.map(drop).map_err(|error| error.to_string());
    assert_eq!((connect(&with_binding).await, connect(&with_root).await), (Ok(()), Ok(())));

    // An impostor doesn't know the password, so it asks for that.
    let [certificate, key] = write_self_signed(&dir, "second", "localhost");
    server.write("pg_hba.conf", HOST_RULES.replace("scram-sha-256", "password").as_bytes());
    restart_with_certificate(&mut server, &certificate, &key).await;
    let error = connect(&with_binding).await.unwrap_err();
    assert!(error.contains("did not use channel binding"), "{error}");
    let error = connect(&with_root).await.unwrap_err();
    assert!(error.contains("certificate"), "{error}");

    server.write("pg_hba.conf", HOST_RULES.as_bytes());
    restart_with_certificate(&mut server, &certificate, &key).await;
    assert_eq!(connect(&with_binding).await, Ok(()), "the real server should be able to change its certificate");
}

#[tokio::test]
#[ignore = "slow"]
async fn options_have_the_same_meaning_as_in_libpq() {
    let mut server = Postgres::start().await;
    server.sql(ROLES).await;
    check(&server, "shop@localhost?sslmode=prefer", "connected over TCP").await;
    check(&server, "shop@localhost?sslmode=require", "use `sslmode=disable`").await;

    let authority = Authority::new();
    let [client_certificate, client_key] = write_self_signed(&authority, "client", "certified");
    let dir = server.sql("SHOW data_directory").await.remove(0);
    server.write("pg_hba.conf", HOST_RULES.as_bytes());
    server.write("clients.crt", &fs::read(&client_certificate).unwrap());
    server.configure(&format!("ssl = on\nssl_ca_file = 'clients.crt'\nunix_socket_directories = '{dir}'"));
    let files = authority.server_files();
    restart_with_certificate(&mut server, files.certificate.to_str().unwrap(), files.key.to_str().unwrap()).await;

    check(&server, &format!("?user=shop&host={dir}"), "connected over socket").await;
    check(&server, &format!("shop@{}?sslmode=require", dir.replace('/', "%2F")), "connected over socket").await;
    check_modes(&server, &authority).await;
    check_client_certificate(&server, &authority, &client_certificate, &client_key).await;

    let [own, key] = write_self_signed(&authority, "server", "localhost");
    let [impostor, _] = write_self_signed(&authority, "impostor", "localhost");
    restart_with_certificate(&mut server, &own, &key).await;
    check(&server, &format!("shop@localhost?sslrootcert={own}"), "connected over TLS").await;
    check(&server, &format!("shop@127.0.0.1?sslrootcert={own}"), "is only valid for localhost").await;
    check(&server, &format!("shop@localhost?sslrootcert={impostor}"), "not signed by a CA in").await;
}

/// The server's certificate must be issued by `authority`, for `localhost`.
async fn check_modes(server: &Postgres, authority: &Authority) {
    let root = format!("sslrootcert={}", authority.write("root.pem", authority.pem()).display());
    let wrong_root = format!("sslrootcert={}", authority.write("wrong.pem", Authority::new().pem()).display());
    for (url, expected) in [
        ("tls:open%2Fsesame@localhost?sslmode=disable", "no encryption"),
        ("shop@localhost?sslmode=allow", "connected over TCP"),
        ("tls:open%2Fsesame@localhost?sslmode=allow", "connected over TLS"),
        ("shop@localhost?sslmode=prefer", "connected over TLS"),
        ("plain@localhost?sslmode=prefer", "connected over TCP"),
        ("plain@localhost?sslmode=require", "SSL encryption"),
        ("tls:open%2Fsesame@db?hostaddr=127.0.0.1&sslmode=require&channel_binding=require", "connected over TLS"),
        ("shop@localhost?sslmode=require&channel_binding=require", "did not use channel binding"),
        ("shop@localhost?sslmode=require&ssl_max_protocol_version=TLSv1.2", "connected over TLSv1.2"),
        (&format!("shop@localhost?sslmode=require&{wrong_root}"), "not signed by a CA in"),
        (&format!("shop@127.0.0.1?sslmode=verify-ca&{root}"), "connected over TLS"),
        (&format!("shop@localhost?sslmode=verify-ca&{wrong_root}"), "not signed by a CA in"),
        (&format!("shop@localhost?sslmode=verify-full&hostaddr=127.0.0.1&{root}"), "connected over TLS"),
        (&format!("shop@db?sslmode=verify-full&hostaddr=127.0.0.1&{root}"), "not valid for name \"db\""),
        ("shop@localhost?sslrootcert=system", "or use `sslmode=require`"),
    ] {
        check(server, url, expected).await;
    }
}

/// Starts a node with a certificate that the server doesn't trust, and then replaces the files.
async fn check_client_certificate(server: &Postgres, dir: &Authority, trusted_certificate: &str, trusted_key: &str) {
    check(server, "certified@localhost?sslmode=require", "requires a valid client certificate").await;
    let [certificate, key] = write_self_signed(dir, "rotated", "certified");
    let url = format!("certified@localhost?sslmode=require&sslcert={certificate}&sslkey={key}");
    let setup = nodes(1).set("store.url", &full_url(server, &url, "outpost"));
    let replace_files = || {
        fs::copy(trusted_certificate, certificate).unwrap();
        fs::copy(trusted_key, key).unwrap();
    };
    let mut cluster = start_after_rejection(setup, server, "could not accept SSL connection", replace_files).await;
    cluster.handle::<CounterHandle>("n1").add(add("ada", 1)).await.unwrap();
    cluster.stop("n1").await;
}
