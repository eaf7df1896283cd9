use outpost_credentials::postgres::Verification;

use super::*;

#[track_caller]
fn parse(url: &str) -> PgUrl {
    PgUrl::parse(url, None, &BTreeMap::new()).unwrap_or_else(|error| panic!("{url}: {error}"))
}

#[track_caller]
fn error(url: &str) -> String {
    PgUrl::parse(url, None, &BTreeMap::new()).expect_err(url).to_string()
}

#[test]
fn environment_provides_what_the_url_omits() {
    let variables =
        [("PGHOST", "env"), ("PGPORT", "1"), ("PGPASSWORD", "sesame"), ("PGSSLMODE", "disable"), ("PGDATABASE", "")];
    let mut environment = BTreeMap::from(variables.map(|(name, value)| (name.to_owned(), Secret::new(value))));

    let url = PgUrl::parse("postgres://shop@/shop", None, &environment).unwrap();
    assert_eq!(url.to_string(), "postgres://env:1/shop");
    assert_eq!((url.config.get_password(), url.tls.mode), (Some(&b"sesame"[..]), TlsMode::Disable));

    let url = PgUrl::parse("postgres://shop:own@db:2/shop?sslmode=require", None, &environment).unwrap();
    assert_eq!(url.to_string(), "postgres://db:2/shop");
    assert_eq!((url.config.get_password(), url.tls.mode), (Some(&b"own"[..]), TlsMode::Require));

    environment.insert("PGPORT".to_owned(), Secret::new("http"));
    let error = PgUrl::parse("postgres://db", None, &environment).unwrap_err().to_string();
    assert!(error.contains("environment variable `PGPORT`"), "{error}");
}

#[test]
fn hosts_and_ports_are_combined_as_in_libpq() {
    for (url, expected) in [
        ("postgresql://db/shop", "db:5432/shop"),
        ("postgres://shop@a,b:6432/shop", "a:5432,b:6432/shop"),
        ("postgres://[::1]:1,[2001:db8::1]/shop", "[::1]:1,[2001:db8::1]:5432/shop"),
        ("postgres://a:1,b:2/shop?port=6432", "a:6432,b:6432/shop"),
        ("postgres://ignored:6432/ignored?host=a,::1&dbname=shop", "a:6432,[::1]:6432/shop"),
        ("postgres://?host=a,b&port=,2", "a:5432,b:2/"),
        ("postgres:///shop?host=/run/postgresql", "%2Frun%2Fpostgresql:5432/shop"),
        ("postgres://shop@%2Frun%2Fpostgresql:1/shop", "%2Frun%2Fpostgresql:1/shop"),
        ("postgres://shop@/shop?host=/cloudsql/a:b:c", "%2Fcloudsql%2Fa:b:c:5432/shop"),
        ("postgres://a,b/shop?hostaddr=,10.0.0.2", "a:5432,10.0.0.2:5432/shop"),
        ("postgres:///my%20shop?hostaddr=10.0.0.1&", "10.0.0.1:5432/my shop"),
    ] {
        assert_eq!(parse(url).to_string(), format!("postgres://{expected}"), "{url}");
    }
    let host = PgHost::Tcp { name: "db".to_owned(), ip: Some([10, 0, 0, 1].into()), port: 5432 };
    assert_eq!(parse("postgres://db?hostaddr=10.0.0.1").hosts, [host]);
}

#[test]
fn credentials_are_decoded() {
    for (url, user, password) in [
        ("postgres://me%40corp:a%2Fb+c@db/shop", "me@corp", "a/b+c"),
        ("postgres://me:a:b?c#d&e@db/shop", "me", "a:b?c#d&e"),
        ("postgres://old:old@db/shop?user=me@corp&password=YQ==", "me@corp", "YQ=="),
    ] {
        let config = parse(url).config;
        assert_eq!(config.get_user(), Some(user), "{url}");
        assert_eq!(config.get_password(), Some(password.as_bytes()), "{url}");
    }
}

#[test]
fn options_use_the_units_of_libpq() {
    let url = parse(
        "postgres://db?connect_timeout=3&tcp_user_timeout=1500&keepalives_idle=7&keepalives_interval=2\
         &keepalives_count=4&options=-c%20search_path%3Dshop&fallback_application_name=shop",
    );
    assert_eq!(url.connect_timeout, Some(Duration::from_secs(3)));
    assert_eq!(url.config.get_tcp_user_timeout(), Some(&Duration::from_millis(1500)));
    assert_eq!(url.config.get_keepalives_idle(), Duration::from_secs(7));
    assert_eq!(url.config.get_keepalives_interval(), Some(Duration::from_secs(2)));
    assert_eq!(url.config.get_keepalives_retries(), Some(4));
    assert_eq!(url.config.get_options(), Some("-c search_path=shop"));
    assert_eq!(url.config.get_application_name(), Some("shop"));

    let url = parse("postgres://db?connect_timeout=-1&keepalives=0&keepalives_count=0");
    assert_eq!(url.connect_timeout, None);
    assert!(!url.config.get_keepalives());
    assert_eq!(url.config.get_keepalives_retries(), None);
    assert_eq!(url.config.get_application_name(), Some("outpost"));
}

#[test]
fn options_of_sqlx_are_understood() {
    let url = parse(
        "postgres://db?ssl-mode=verify-ca&ssl-ca=ca.pem&ssl-cert=a+b.pem&ssl-key=file%3A+%2Fmy+keys%2Fa%2Bb\
         &statement-cache-capacity=100&options=-c+a%3D1&options[b]=x%20y&options%5Bc%5D=3",
    );
    assert_eq!((url.tls.mode, url.tls.root_file), (TlsMode::VerifyCa, Some("ca.pem".into())));
    let client = url.tls.client.unwrap();
    assert_eq!((client.certificate, client.key), ("a+b.pem".into(), "/my keys/a+b".into()));
    assert_eq!(url.config.get_options(), Some(r"-c a=1 -c b=x\ y -c c=3"));
    assert_eq!(url.ignored, [""; 0]);
}

#[test]
fn options_for_other_clients_are_ignored() {
    let names = ["pgbouncer", "supa", "schema", "pool", "pool_timeout", "connection_limit", "uselibpqcompat"];
    let url = parse(&format!("postgres://me:sesame@db/shop?{}=1&sslmode=require", names.join("=1&")));
    assert_eq!(url.ignored, names);
    assert_eq!(url.tls.mode, TlsMode::Require);
}

#[test]
fn server_is_verified_unless_it_is_local_or_the_url_says_otherwise() {
    for (url, mode, verification) in [
        ("localhost,127.0.0.1,[::1],%2Ftmp", TlsMode::Disable, Verification::None),
        ("localhost,db", TlsMode::VerifyFull, Verification::Full),
        ("localhost?hostaddr=10.0.0.1", TlsMode::VerifyFull, Verification::Full),
        ("localhost?sslrootcert=ca.pem", TlsMode::VerifyFull, Verification::Full),
        ("localhost?sslcert=a&sslkey=b", TlsMode::VerifyFull, Verification::Full),
        ("localhost?sslnegotiation=direct", TlsMode::VerifyFull, Verification::Full),
        ("db?sslrootcert=system&ssl=true", TlsMode::VerifyFull, Verification::Full),
        ("db?sslmode=verify-full&ssl=true", TlsMode::VerifyFull, Verification::Full),
        ("db?sslmode=verify-ca&sslrootcert=ca.pem", TlsMode::VerifyCa, Verification::Issuer),
        ("db?sslmode=require&sslrootcert=ca.pem", TlsMode::Require, Verification::Issuer),
        ("db?sslmode=require&channel_binding=require", TlsMode::Require, Verification::None),
        ("db?ssl=true", TlsMode::Require, Verification::None),
        ("db?sslmode=prefer&gssencmode=disable&client_encoding=utf8", TlsMode::Prefer, Verification::None),
        ("db?sslmode=allow&target_session_attrs=primary", TlsMode::Allow, Verification::None),
        ("db?sslmode=require&sslmode=disable", TlsMode::Disable, Verification::None),
    ] {
        let tls = parse(&format!("postgres://{url}")).tls;
        assert_eq!((tls.mode, tls.verification()), (mode, verification), "{url}");
    }
}

#[test]
fn sni_can_be_disabled() {
    assert!(parse("postgres://db?sslmode=require").tls.load().unwrap().enable_sni);
    assert!(!parse("postgres://db?sslmode=require&sslsni=0").tls.load().unwrap().enable_sni);
}

#[test]
fn errors_name_the_option_and_the_remedy() {
    for (url, part) in [
        ("me:sesame@db/shop?sslaccept=strict", "unknown connection option `sslaccept`"),
        ("db/shop?chanel_binding=require&password=sesame", "unknown connection option `chanel_binding`"),
        ("db?dbnmae=shop", "unknown connection option `dbnmae`"),
        ("db?sslmode=on", "invalid value `on` for connection option `sslmode`; expected `disable` or"),
        ("db?sslmode=", "invalid value `` for connection option `sslmode`"),
        ("db?port=0", "expected a number from 1 to 65535"),
        ("db?client_encoding=LATIN1", "expected `UTF8`"),
        ("db?sslmode=require&sslsni", "option 2 in URL is malformed"),
        ("db?target_session_attrs=standby", "must connect to the primary"),
        ("db?gssencmode=require", "GSSAPI encryption is not implemented"),
        ("db?sslcrl=revoked.pem", "`sslcrl`: the server's certificate cannot be checked"),
        ("db?require_auth=scram-sha-256", "use `channel_binding=require`"),
        ("db?sslmode=verify-ca", "requires `sslrootcert=FILE`"),
        ("db?sslmode=require&sslrootcert=system", "requires `sslmode=verify-full`"),
        ("db?sslmode=prefer&sslnegotiation=direct", "requires `sslmode=require`"),
        ("db?ssl=true&sslmode=disable", "requires `sslmode=require`"),
        ("db?sslcert=me.pem", "requires `sslkey=FILE`"),
        ("db?ssl_max_protocol_version=TLSv1.1", "the oldest supported version"),
        ("db?ssl_min_protocol_version=TLSv1.3&ssl_max_protocol_version=TLSv1.2", "requires `ssl_max"),
        ("a,b,c?port=1,2", "`port` values (2) does not match the number of hosts (3)"),
        ("a,b?hostaddr=10.0.0.1", "`hostaddr` values (1)"),
        ("/shop", "missing host"),
        ("a,/shop", "missing host"),
        ("[::1/shop", "invalid host"),
        ("db/shop%00", "invalid percent-encoding"),
    ] {
        let error = error(&format!("postgres://{url}"));
        assert!(error.contains(part), "{url}: {error}");
    }
}

#[test]
fn password_is_never_exposed() {
    for url in ["postgres://shop:sesame@a/shop", "postgres://a/shop?password=sesame"] {
        let url = parse(url);
        assert!(!format!("{url} {url:?}").contains("sesame"));
    }
    for url in [
        "shop:sesame@a:port/shop",
        "shop:sesame/shop",
        "shop:sesame%@a/shop",
        "shop:open@sesame@a/shop",
        "shop:1/sesame@a/shop",
        "shop:open?sesame=x@a/shop",
        "shop:1/x?sesame=x&y@a/shop",
        "shop:x@y/z?sslmode=sesame@a/shop",
        "a?password=open@sesame",
        "a&password=sesame",
        "a/shop&password=sesame",
        "a/shop?password:sesame",
        "a/shop?password:sesame=x",
        "a/shop?pasword=sesame",
        "a/shop?sslpassword=sesame",
        "a/shop?password=open&sesame",
        "a/shop?password=open&sesame=x",
        "a/shop?pass%77ord=open&sslmode=require&port=sesame",
        "a/shop?sslrootcert=ca.pem;password=sesame",
        "a/shop?sslmode=require%26password%3Dsesame",
    ] {
        let error = error(&format!("postgres://{url}"));
        assert!(!error.contains("sesame"), "{url}: {error}");
    }
}
