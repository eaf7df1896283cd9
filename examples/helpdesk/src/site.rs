//! The web pages. Handlers only use keys that start with the user's team, which keeps tenants apart.

use askama::Template;
use axum::extract::{Extension, Form, Path, Request, State};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Json, Redirect, Response};
use axum::{Router, routing::get, routing::post};
use axum_extra::extract::cookie::{Cookie, CookieJar, SameSite};
use futures_util::{TryStreamExt as _, stream::select};
use outpost::{Caller, Key, Page, PrefixDeleter, Token, prelude::*, web::ConnectionInfo};
use serde_json::json;
use uuid::Uuid;

use crate::tickets::{LISTS, MESSAGES};
use crate::users::{EMAIL, SESSIONS, digest};
use crate::{require, team_of, v1::*};

#[derive(Clone)]
struct Site {
    users: UsersHandle,
    teams: TeamsHandle,
    tickets: TicketsHandle,
    presence: PresenceHandle,
    all_users: Queries<User>,
    all_teams: Queries<Team>,
    all_tickets: Queries<Ticket>,
    deleter: PrefixDeleter,
}

pub fn module() -> Module {
    Module::web("site", async |users, teams, tickets, presence, all_users, all_teams, all_tickets, deleter| {
        let site = Site { users, teams, tickets, presence, all_users, all_teams, all_tickets, deleter };
        let router: Router = Router::new()
            .route("/team/members", post(add_member))
            .route("/team/webhook", post(set_webhook))
            .route("/team/delete", post(delete_team))
            .route_layer(middleware::from_fn(only_owner))
            .route("/", get(list).post(open))
            .route("/tickets/{id}", get(ticket).post(update))
            .route("/tickets/{id}/messages", get(live).post(reply))
            .route("/tickets/{id}/viewers", post(ping))
            .route("/team", get(team))
            .route("/logout", post(log_out))
            .route_layer(middleware::from_fn_with_state(site.clone(), authenticate))
            .route("/login", get(async || View::Welcome.html()).post(log_in))
            .route("/signup", post(sign_up))
            .with_state(site);
        Ok::<_, BoxError>(router)
    })
}

#[derive(Template)]
enum View {
    #[template(path = "welcome.html")]
    Welcome,
    #[template(path = "list.html")]
    List { filter: String, page: Page<(Key, Ticket)> },
    #[template(path = "ticket.html")]
    Ticket { ticket: Ticket, members: Page<(Key, User)> },
    #[template(path = "team.html")]
    Team { team: Team, members: Page<(Key, User)>, is_owner: bool },
}

impl View {
    fn html(&self) -> web::Result<Html<String>> {
        Ok(Html(self.render()?))
    }
}

/// Returns the key for `id` within the user's team.
fn key(id: &str) -> Result<String, Status> {
    Ok(team_of(Token::current()?.subject()) + id)
}

async fn authenticate(site: State<Site>, jar: CookieJar, request: Request, next: Next) -> web::Result<Response> {
    let session = digest(jar.get("session").map_or("", Cookie::value));
    let Some((id, user)) = site.all_users.find(SESSIONS, &session).await? else {
        return Ok(Redirect::to("/login").into_response());
    };
    let token = Token::new(id.to_string()).with_claim("name", user.name).with_claim("owner", user.is_owner);
    Ok(Caller::run_as(token.with_claim("session", session), next.run(request)).await?)
}

async fn only_owner(request: Request, next: Next) -> web::Result<Response> {
    match Token::current()?.claim("owner") {
        Some(true) => Ok(next.run(request).await),
        _ => Err(Status::permission_denied("Only the owner can change the team.").into()),
    }
}

async fn sign_up(site: State<Site>, client: Extension<ConnectionInfo>, form: Form<Account>) -> web::Result<Response> {
    require(!form.team.is_empty(), "Enter a name for your team.")?;
    site.users.create(Account { id: format!("{}/{}", Uuid::new_v4(), Uuid::new_v4()), ..form.0.clone() }).await?;
    log_in(site, client, form).await
}

async fn log_in(site: State<Site>, client: Extension<ConnectionInfo>, form: Form<Account>) -> web::Result<Response> {
    let user = site.all_users.find(EMAIL, &form.email.to_lowercase()).await?;
    let (id, _) = user.ok_or_else(|| Status::unauthenticated("No account has this email address."))?;
    let session = site.users.log_in(Account { id: id.to_string(), ..form.0 }).await?.into_inner();
    let cookie = Cookie::build(("session", session.token)).http_only(true).same_site(SameSite::Lax);
    Ok((CookieJar::new().add(cookie.secure(client.is_secure)), Redirect::to("/")).into_response())
}

async fn log_out(site: State<Site>) -> web::Result<Redirect> {
    let me = Token::current()?;
    site.users.log_out(Session { id: me.subject().into(), token: me.claim("session").unwrap_or_default() }).await?;
    Ok(Redirect::to("/login"))
}

async fn list(site: State<Site>, Form(Params { filter, page, .. }): Form<Params>) -> web::Result<Html<String>> {
    let list = match filter.as_str() {
        "mine" => format!("{}/assigned", Token::current()?.subject()),
        "closed" => key("closed")?,
        _ => key("open")?,
    };
    let page = site.all_tickets.index(LISTS).prefix(&list).descending().limit(20).after(&page).await?;
    View::List { filter, page }.html()
}

async fn open(site: State<Site>, form: Form<Message>) -> web::Result<Redirect> {
    let id = Uuid::new_v4().to_string();
    reply(site, Path(id.clone()), form).await.map(|()| Redirect::to(&format!("/tickets/{id}")))
}

async fn ticket(site: State<Site>, Path(id): Path<String>) -> web::Result<Html<String>> {
    let ticket = site.all_tickets.get(&key(&id)?).await?.ok_or_else(|| Status::not_found("Ticket not found."))?;
    View::Ticket { ticket, members: site.all_users.keys(&key("")?).await? }.html()
}

async fn update(site: State<Site>, Path(id): Path<String>, form: Form<Ticket>) -> web::Result<()> {
    Ok(site.tickets.update(Ticket { id: key(&id)?, ..form.0 }).await.map(drop)?)
}

async fn reply(site: State<Site>, Path(id): Path<String>, form: Form<Message>) -> web::Result<()> {
    Ok(site.tickets.post(Message { id: key(&id)?, ..form.0 }).await.map(drop)?)
}

async fn live(site: State<Site>, Path(id): Path<String>, params: Form<Params>) -> web::Result<Response> {
    let states = site.all_tickets.watch(&key(&id)?).map_ok(|ticket| json!({"ticket": ticket}));
    let messages = site.all_tickets.follow(MESSAGES, &key(&id)?, Some(params.after));
    Ok(web::sse(select(states, messages.map_ok(|(number, message)| json!({"number": number, "message": message})))))
}

async fn ping(site: State<Site>, Path(id): Path<String>) -> web::Result<Json<Viewers>> {
    Ok(Json(site.presence.ping(Ticket { id: key(&id)?, ..Ticket::default() }).await?.into_inner()))
}

async fn team(site: State<Site>) -> web::Result<Html<String>> {
    let team = site.all_teams.get(&key("")?).await?.unwrap_or_default();
    let is_owner = Token::current()?.claim("owner") == Some(true);
    View::Team { team, members: site.all_users.keys(&key("")?).await?, is_owner }.html()
}

async fn add_member(site: State<Site>, form: Form<Account>) -> web::Result<Redirect> {
    site.users.create(Account { id: key(&Uuid::new_v4().to_string())?, team: String::new(), ..form.0 }).await?;
    Ok(Redirect::to("/team"))
}

async fn set_webhook(site: State<Site>, form: Form<Team>) -> web::Result<Redirect> {
    site.teams.set_webhook(Team { id: key("")?, ..form.0 }).await?;
    Ok(Redirect::to("/team"))
}

async fn delete_team(site: State<Site>) -> web::Result<Redirect> {
    site.deleter.delete(&key("")?).await?;
    site.deleter.wait(&key("")?).await?;
    Ok(Redirect::to("/login"))
}
