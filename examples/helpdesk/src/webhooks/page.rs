//! The Webhooks page, where the owner sets the team's URL.

use askama::Template;
use axum::Router;
use axum::extract::{Extension, State};
use axum::response::Redirect;
use axum::routing::get;
use outpost::prelude::*;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::endpoint;
use crate::accounts::User;
use crate::auth::Auth;
use crate::changes::{Change, Changes};
use crate::error::{self, Error};
use crate::input::{self, Input};
use crate::page::{self, Page};

const MAX_URL: usize = 2000;

/// The `[modules.webhooks]` section of the configuration.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Accepts `http://` URLs, for development.
    allow_http: bool,
}

#[derive(Clone, Dependencies)]
pub struct Routes {
    db: Db,
    changes: Changes,
    settings: Config<Settings>,
}

pub async fn router(routes: Routes, auth: Auth) -> Result<Router, BoxError> {
    let router = Router::new().route("/webhooks", get(show).post(save));
    Ok(auth.protect(router).with_state(routes))
}

#[derive(Template)]
#[template(path = "webhooks.html")]
struct WebhooksPage {
    user: User,
    url: Option<String>,
}

async fn show(live: Live, State(routes): State<Routes>, Extension(user): Extension<User>) -> Page {
    user.require_owner()?;
    live.depends_on(&routes.changes, &Change::Webhook(user.team));
    let url = endpoint::find(&routes.db, user.team).await?;
    page::render(&WebhooksPage { user, url })
}

#[derive(Deserialize)]
struct WebhookForm {
    /// The new URL, or nothing to turn webhooks off.
    url: String,
}

async fn save(
    State(routes): State<Routes>,
    Extension(user): Extension<User>,
    Input(form): Input<WebhookForm>,
) -> web::Result<Redirect> {
    user.require_owner()?;
    let mut tx = routes.db.begin().await?;
    if form.url.is_empty() {
        endpoint::remove(&mut tx, user.team).await?;
    } else {
        let url = parse_url(&form.url, &routes.settings)?;
        endpoint::set(&mut tx, user.team, url.as_str())
            .await
            .map_err(error::from_insert)?;
    }
    routes
        .changes
        .send_in(&mut tx, &Change::Webhook(user.team), ())?;
    tx.commit().await?;
    Ok(Redirect::to("/webhooks"))
}

fn parse_url(url: &str, settings: &Settings) -> Result<Url, Error> {
    let url = input::line("webhook URL", url, MAX_URL)?;
    let url = Url::parse(&url).map_err(|_| Error::InvalidWebhookUrl)?;
    match url.scheme() {
        "https" => Ok(url),
        "http" if settings.allow_http => Ok(url),
        _ => Err(Error::InvalidWebhookUrl),
    }
}
