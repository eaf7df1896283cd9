//! Tests the tokens of different providers, and what happens to a token that is not accepted.

use outpost::ConfigSources;
use outpost_tests::{
    cluster::{TestCluster, nodes},
    tokens::{AUDIENCE, ISSUER, TokenIssuer, key_set},
};
use serde_json::{Value, json};

use crate::{
    auth::AuthFiles,
    key_owners::{http, notes_app},
};

/// Calls `Notes/Get` for a key, and returns the response.
async fn get(cluster: &TestCluster, token: &str, key: &str) -> String {
    http(cluster, "n1", "POST /notes.v1.Notes/Get", token, &json!({"id": key}).to_string()).await
}

#[track_caller]
fn assert_response(response: &str, status: u16, part: &str) {
    assert!(response.starts_with(&format!("HTTP/1.0 {status} ")) && response.contains(part), "{response}");
    assert_eq!(response.contains("\r\nwww-authenticate: Bearer\r\n"), status == 401, "{response}");
}

fn sign(issuer: &TokenIssuer, mut claims: Value) -> String {
    claims["exp"] = json!(1_u64 << 40);
    issuer.sign(&claims)
}

/// Returns the claims of each provider's access tokens, as its documentation describes them, and a key that they own.
fn provider_tokens() -> [(&'static str, Value, &'static str); 6] {
    let auth0 = json!({
        "iss": "https://shop.eu.auth0.com/", "sub": "auth0|17", "azp": "app", "scope": "openid profile", "org_id": "org_1",
        "aud": ["https://api.shop.example", "https://shop.eu.auth0.com/userinfo"], "permissions": ["notes"],
    });
    let clerk = json!({
        "iss": "https://clerk.shop.example", "sub": "user_17", "azp": "https://shop.example", "v": 2, "fva": [7, -1],
        "o": {"id": "org_2", "slg": "acme", "rol": "admin"},
    });
    let cognito = json!({
        "iss": "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_POOL", "sub": "a1b2", "token_use": "access",
        "client_id": "APP_CLIENT_ID", "cognito:groups": ["staff"], "scope": "openid notes",
    });
    let entra = json!({
        "iss": "https://login.microsoftonline.com/TENANT_ID/v2.0", "sub": "pairwise", "aud": "API_CLIENT_ID", "oid": "c3d4",
        "tid": "TENANT_ID", "scp": "notes other", "ver": "2.0",
    });
    let keycloak = json!({
        "iss": "https://id.shop.example/realms/shop", "sub": "e5f6", "aud": ["shop-api", "account"], "azp": "storefront",
        "realm_access": {"roles": ["notes"]}, "organization": {"globex": {}}, "scope": "organization", "typ": "Bearer",
    });
    let supabase = json!({
        "iss": "https://PROJECT.supabase.co/auth/v1", "sub": "0718", "aud": "authenticated", "role": "authenticated",
        "app_metadata": {"provider": "email", "tenant": "initech"}, "user_metadata": {"tenant": "nobody"},
    });
    [
        ("auth0", auth0, "org_1/1"),
        ("clerk", clerk, "org_2/1"),
        ("cognito", cognito, "a1b2"),
        ("entra", entra, "c3d4"),
        ("keycloak", keycloak, "globex/1"),
        ("supabase", supabase, "initech/1"),
    ]
}

#[tokio::test]
async fn documented_settings_accept_the_tokens_of_each_provider() {
    let guide = include_str!("../../docs/security.md");
    let recipes = guide.split("```toml").find(|block| block.contains("[auth.jwt.auth0]")).unwrap();
    let recipes = recipes.split("```").next().unwrap();
    let files = AuthFiles::new("");
    let mut setup = nodes(1).set("auth.policy", &files.path("policy.toml"));
    let mut rules = Vec::new();
    for recipe in recipes.split("[auth.jwt.").skip(1) {
        let (heading, settings) = recipe.split_once('\n').unwrap();
        let name = heading.split(']').next().unwrap();
        rules.push(format!("{name}/{}", heading.split("# ").nth(1).unwrap()));
        for (key, value) in settings.lines().filter_map(|line| line.split_once(" = ")) {
            setup = setup.set(&format!("auth.jwt.{name}.{key}"), value);
        }
        setup = setup.set(&format!("auth.jwt.{name}.keys"), &files.path("keys.json"));
        setup = setup.set(&format!("auth.jwt.{name}.key_prefix"), "\"\"");
    }
    let scopes = provider_tokens().map(|(name, ..)| format!("{name}/scope:notes"));
    let any = format!("[notes.methods.\"notes.v1.Notes/Any\"]\nclients = {scopes:?}");
    files.put("policy.toml", &format!("[notes]\nclients = {rules:?}\n{any}"));
    let cluster = setup.start(notes_app).await;

    for (name, claims, key) in provider_tokens() {
        let token = sign(&files.issuer, claims.clone());
        assert_response(&get(&cluster, &token, key).await, 200, "");
        assert_response(&get(&cluster, &token, "nobody/1").await, 403, "only allows the owner");
        let status = if ["clerk", "supabase"].contains(&name) { 403 } else { 200 };
        assert_response(&http(&cluster, "n1", "POST /notes.v1.Notes/Any", &token, "{}").await, status, "");

        let mut for_another_api = claims.clone();
        for_another_api["aud"] = json!("another");
        assert_response(&get(&cluster, &sign(&files.issuer, for_another_api), key).await, 401, "`audiences`");

        let mut for_another_app = claims;
        for claim in ["aud", "azp", "client_id"] {
            for_another_app[claim] = json!("another");
        }
        assert_response(&get(&cluster, &sign(&files.issuer, for_another_app), key).await, 401, "`audiences`");
    }
}

#[tokio::test]
async fn rules_apply_to_one_issuer_each() {
    let files = AuthFiles::new("[notes]\nclients = [\"owner\"]");
    let staff = TokenIssuer::new("first");
    files.put("staff.json", &key_set(&[&staff]));
    let settings = format!("{{issuer = 'staff', audiences = ['{AUDIENCE}'], keys = '{}'}}", files.path("staff.json"));
    let sources = ConfigSources::on_free_ports().set("auth.jwt.staff", &settings);
    let sources = files.settings().iter().fold(sources, |sources, (key, value)| sources.set(key, value));
    for (rule, expected) in [("owner", "as in `shop/token`"), ("stuff/owner", "available issuers: shop, staff")] {
        files.put("policy.toml", &format!("[notes]\nclients = [\"{rule}\"]"));
        let error = notes_app().start(&sources).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    files.put("policy.toml", "[notes]\nclients = [\"shop/owner\", \"staff/token:root\"]");
    let cluster = files.cluster(1).set("auth.jwt.staff", &settings).start(notes_app).await;
    for (signer, issuer, subject, status) in [
        (&files.issuer, ISSUER, "alice", 200),
        (&staff, "staff", "root", 200),
        (&staff, "staff", "alice", 403),
        (&files.issuer, ISSUER, "root", 403),
        (&staff, ISSUER, "alice", 401),
    ] {
        let token = sign(signer, json!({"iss": issuer, "aud": AUDIENCE, "sub": subject}));
        assert_response(&get(&cluster, &token, "alice").await, status, "");
    }
}

#[tokio::test]
async fn denial_names_a_claim_that_is_missing_or_has_another_type() {
    let files = AuthFiles::new("[notes]\nclients = [\"tenant:o.id\"]");
    let cluster = files.cluster(1).start(notes_app).await;
    for (org, status, part) in [
        (json!({"id": "acme"}), 200, ""),
        (json!("acme"), 403, "claim `o.id`, which the token doesn't have"),
        (json!({"id": {"acme": true}}), 403, "claim `o.id`, which has an object"),
    ] {
        let token = sign(&files.issuer, json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "o": org}));
        assert_response(&get(&cluster, &token, "acme/1").await, status, part);
    }
}

#[tokio::test]
async fn open_route_gets_a_token_that_is_not_accepted_along_with_the_reason() {
    let files = AuthFiles::new("");
    let cluster = files.cluster(2).start(notes_app).await;
    cluster.apply("module.site.replicas = 1").await;
    let expired = files.issuer.token("alice", "", -60);
    for node in ["n1", "n2"] {
        for (token, reason) in [("sk_123", "bearer token is not a valid JWT"), (&expired, "token has expired")] {
            let response = http(&cluster, node, "GET /whoami", token, "").await;
            assert_response(&response, 200, &format!("Unauthenticated ({reason}) with \"Bearer {token}\""));
        }
    }
    // As an anonymous call, a retry would not find the result of its first attempt.
    let with_key = |token: &str| format!("{token}\r\nidempotency-key: 1");
    assert_response(&get(&cluster, &expired, "alice").await, 200, "");
    assert_response(&get(&cluster, &with_key(&expired), "alice").await, 401, "token has expired");
    assert_response(&get(&cluster, &with_key("sk_123"), "alice").await, 200, "");
    // The same goes for a key that a route passes on.
    assert_response(&http(&cluster, "n1", "GET /keyed", &expired, "").await, 401, "token has expired");
    assert_response(&http(&cluster, "n1", "GET /keyed", "sk_123", "").await, 200, "");
    assert_response(&http(&cluster, "n1", "GET /payments", &with_key(&expired), "").await, 401, "token has expired");
    assert_response(&http(&cluster, "n1", "GET /payments", &with_key("sk_123"), "").await, 200, "");
}

#[tokio::test]
async fn issuer_that_is_down_at_startup_only_fails_the_calls_that_need_it() {
    let files = AuthFiles::new("[notes]\nclients = [\"owner\"]");
    let cluster = files.cluster(1).set("auth.jwt.shop.keys", "http://127.0.0.1:1/keys").start(notes_app).await;
    let token = files.issuer.token("alice", "", 600);
    assert_response(&get(&cluster, &token, "alice").await, 503, "issuer-unavailable");
    assert_response(&http(&cluster, "n1", "GET /whoami", &token, "").await, 200, "Unavailable (");
}

#[tokio::test]
async fn users_of_two_issuers_do_not_share_keys() {
    let files = AuthFiles::new("");
    let staff = format!("{{issuer = 'staff', audiences = ['{AUDIENCE}'], keys = '{}'}}", files.path("keys.json"));
    let sources = ConfigSources::on_free_ports().set("auth.jwt.staff", &staff);
    let sources = files.settings().iter().fold(sources, |sources, (key, value)| sources.set(key, value));
    for policy in [
        "notes.clients = ['shop/owner', 'staff/owner']",
        "notes.clients = ['shop/tenant:org']\nnotes.methods.'notes.v1.Notes/Get'.clients = ['staff/owner:id']",
    ] {
        files.put("policy.toml", policy);
        let error = notes_app().start(&sources).await.unwrap_err().to_string();
        assert!(error.contains("`auth.jwt.staff.key_prefix`"), "{error}");
    }

    files.put("policy.toml", "notes.clients = ['shop/owner', 'staff/owner', 'staff/tenant:org']");
    let cases = [
        (ISSUER, "42", "42", [200, 200]),
        ("staff", "42", "42", [403, 200]),
        ("staff", "42", "staff:42", [200, 403]),
        ("staff", "42", "staff:acme/1", [200, 403]),
        ("staff", "42", "acme/1", [403, 200]),
        (ISSUER, "42", "staff:42", [403, 403]),
        (ISSUER, "staff:42", "staff:42", [403, 200]),
    ];
    for (index, prefix) in ["staff:", ""].into_iter().enumerate() {
        let settings = staff.replace('}', &format!(", key_prefix = '{prefix}'}}"));
        let cluster = files.cluster(1).set("auth.jwt.staff", &settings).start(notes_app).await;
        for (issuer, subject, key, statuses) in cases {
            let token = sign(&files.issuer, json!({"iss": issuer, "aud": AUDIENCE, "sub": subject, "org": "acme"}));
            assert_response(&get(&cluster, &token, key).await, statuses[index], "");
        }
    }
}

#[tokio::test]
async fn token_that_is_not_an_access_token_is_rejected() {
    let files = AuthFiles::new("[notes]\nclients = [\"owner\"]");
    let cluster = files.cluster(1).start(notes_app).await;
    for (kind, status) in [("Bearer", 200), ("ID", 401), ("Refresh", 401), ("Offline", 401), ("Logout", 401)] {
        let token = sign(&files.issuer, json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "typ": kind}));
        assert_response(&get(&cluster, &token, "alice").await, status, "");
    }
}

#[tokio::test]
async fn token_for_another_api_is_rejected_although_its_client_is_accepted() {
    let files = AuthFiles::new("[notes]\nclients = [\"owner\"]");
    let cluster = files.cluster(1).set("auth.jwt.shop.audience_claim", "azp").start(notes_app).await;
    for (audience, status) in [(Value::Null, 200), (json!(["billing", AUDIENCE]), 200), (json!("billing"), 401)] {
        let token = sign(&files.issuer, json!({"iss": ISSUER, "azp": AUDIENCE, "sub": "alice", "aud": audience}));
        assert_response(&get(&cluster, &token, "alice").await, status, "");
    }
}

#[tokio::test]
async fn tenant_can_be_the_name_of_an_object() {
    let files = AuthFiles::new("[notes]\nclients = [\"tenant:organization\"]");
    let cluster = files.cluster(1).start(notes_app).await;
    for (organization, key, status, part) in [
        (json!({"acme": {}}), "acme/1", 200, ""),
        (json!({"globex": {}, "acme": {"id": "17"}}), "acme/1", 200, ""),
        (json!({"acme": {}}), "globex/1", 403, "only allows the owner"),
        // The names of these fields are the same for all tenants.
        (json!({"id": "acme"}), "id/1", 403, "which has an object"),
        (json!({"id": "acme", "address": {}}), "address/1", 403, "which has an object"),
    ] {
        let claims = json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "organization": organization});
        assert_response(&get(&cluster, &sign(&files.issuer, claims), key).await, status, part);
    }
}
