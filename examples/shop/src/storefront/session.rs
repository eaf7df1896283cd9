//! Tells buyers apart by a cookie.

use axum::{Extension, extract::Request, middleware::Next, response::Response};
use axum_extra::extract::cookie::{Cookie, CookieJar, SameSite};
use outpost::web::ConnectionInfo;

const COOKIE: &str = "session";

/// A buyer. Nobody can guess the id, so the cookie needs no signature.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) user_id: String,
}

/// Gives a request the session of its cookie, or a new one.
pub(super) async fn keep(
    Extension(remote): Extension<ConnectionInfo>,
    mut jar: CookieJar,
    mut request: Request,
    next: Next,
) -> (CookieJar, Response) {
    let known = jar.get(COOKIE).and_then(|cookie| u128::from_str_radix(cookie.value(), 16).ok());
    let secret = known.unwrap_or_else(rand::random);
    if known.is_none() {
        // With `Lax`, the forms and sockets of other sites come without the cookie.
        let cookie = Cookie::build((COOKIE, format!("{secret:032x}"))).same_site(SameSite::Lax);
        jar = jar.add(cookie.path("/").http_only(true).secure(remote.is_secure));
    }
    // Other modules show the user's id, so it must not give the cookie away.
    let user_id = crate::ids::of_key("WEB", &secret.to_string());
    request.extensions_mut().insert(Session { user_id });
    (jar, next.run(request).await)
}
