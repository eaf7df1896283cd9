//! The web pages. Handlers only use keys that start with the user's team, which keeps tenants apart.

use std::collections::BTreeMap;
use std::time::Duration;

use askama::Template;
use axum::extract::{Extension, Form, Path, Request, State};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::{Router, routing::get, routing::post};
use axum_extra::extract::cookie::{Cookie, CookieJar, SameSite};
use jiff::Timestamp;
use outpost::{Caller, Key, Page, PrefixDeleter, Token, prelude::*, web::ConnectionInfo};
use uuid::Uuid;

use crate::tickets::{LISTS, MESSAGES};
use crate::users::{EMAIL, SESSIONS, digest};
use crate::{require, team_of, v1::*};

/// How long someone is shown as typing after a keystroke. The page reports one every two seconds.
const TYPING_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Dependencies)]
struct Site {
    users: UsersHandle,
    teams: TeamsHandle,
    tickets: TicketsHandle,
    viewers: Presence<Viewer>,
    all_users: Queries<User>,
    all_teams: Queries<Team>,
    all_tickets: Queries<Ticket>,
    deleter: PrefixDeleter,
}

pub fn module() -> Module {
    Module::web("site", async |site: Site| {
        let router: Router = Router::new()
            .route("/team/members", post(add_member))
            .route("/team/webhook", post(set_webhook))
            .route("/team/delete", post(delete_team))
            .route_layer(middleware::from_fn(only_owner))
            .route("/", get(list).post(open))
            .route("/tickets/{id}", get(ticket).post(update))
            .route("/tickets/{id}/messages", post(reply))
            .route("/tickets/{id}/typing", post(typing))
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
    Ticket {
        url: String,
        ticket: Ticket,
        messages: Page<(u64, Message)>,
        members: Page<(Key, User)>,
        viewers: BTreeMap<String, Viewer>,
    },
    #[template(path = "team.html")]
    Team { team: Team, members: Page<(Key, User)>, is_owner: bool },
}

impl View {
    fn html(&self) -> web::Result<Html<String>> {
        Ok(Html(self.render()?))
    }
}

fn format_time(millis: &u64) -> String {
    let time = Timestamp::from_millisecond(millis.cast_signed()).unwrap_or_default();
    time.strftime("%b %-d, %H:%M UTC").to_string()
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

async fn create_user(site: &Site, account: Account) -> Result<(), Status> {
    match site.users.create(account).await {
        Ok(_) => Ok(()),
        Err(error) if EMAIL.is_violated_by(&error) => {
            Err(Status::already_exists("This email address already has an account."))
        }
        Err(error) => Err(error),
    }
}

async fn sign_up(site: State<Site>, client: Extension<ConnectionInfo>, form: Form<Account>) -> web::Result<Response> {
    require(!form.team.is_empty(), "Enter a name for your team.")?;
    create_user(&site, Account { id: format!("{}/{}", Uuid::new_v4(), Uuid::new_v4()), ..form.0.clone() }).await?;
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

async fn list(
    _: Live,
    site: State<Site>,
    Form(Params { filter, page, .. }): Form<Params>,
) -> web::Result<Html<String>> {
    let list = match filter.as_str() {
        "mine" => format!("{}/assigned", Token::current()?.subject()),
        "closed" => key("closed")?,
        _ => key("open")?,
    };
    let page = site.all_tickets.index(LISTS).prefix(&list).descending().limit(20).after(&page).await?;
    View::List { filter, page }.html()
}

async fn open(site: State<Site>, form: Form<Message>) -> web::Result<Redirect> {
    reply(site, Path(Uuid::new_v4().to_string()), form).await
}

async fn ticket(
    live: Live,
    site: State<Site>,
    Path(id): Path<String>,
    params: Form<Params>,
) -> web::Result<Html<String>> {
    let ticket = find_ticket(&site, &id).await?;
    let me = Token::current()?;
    live.join(&site.viewers, &ticket.id, me.subject(), &viewer(&me, false))?;
    let messages = site.all_tickets.collection(MESSAGES, &ticket.id).descending().after(&params.page).await?;
    let members = site.all_users.keys(&key("")?).await?;
    let viewers = site.viewers.members(&ticket.id).await;
    View::Ticket { url: ticket_url(&id), ticket, messages, members, viewers }.html()
}

async fn find_ticket(site: &Site, id: &str) -> Result<Ticket, Status> {
    site.all_tickets.get(&key(id)?).await?.ok_or_else(|| Status::not_found("Ticket not found."))
}

fn viewer(me: &Token, is_typing: bool) -> Viewer {
    Viewer { name: me.claim("name").unwrap_or_default(), is_typing }
}

async fn typing(site: State<Site>, Path(id): Path<String>) -> web::Result<()> {
    let ticket = find_ticket(&site, &id).await?;
    let me = Token::current()?;
    site.viewers.join(&ticket.id, me.subject(), &viewer(&me, true))?.keep_for(TYPING_TIME);
    Ok(())
}

async fn update(site: State<Site>, Path(id): Path<String>, form: Form<Ticket>) -> web::Result<Redirect> {
    site.tickets.update(Ticket { id: key(&id)?, ..form.0 }).await?;
    Ok(Redirect::to(&ticket_url(&id)))
}

async fn reply(site: State<Site>, Path(id): Path<String>, form: Form<Message>) -> web::Result<Redirect> {
    site.tickets.post(Message { id: key(&id)?, ..form.0 }).await?;
    Ok(Redirect::to(&ticket_url(&id)))
}

fn ticket_url(id: &str) -> String {
    let Ok(id) = askama::filters::urlencode_strict(id);
    format!("/tickets/{id}")
}

async fn team(_: Live, site: State<Site>) -> web::Result<Html<String>> {
    let team = site.all_teams.get(&key("")?).await?.unwrap_or_default();
    let is_owner = Token::current()?.claim("owner") == Some(true);
    View::Team { team, members: site.all_users.keys(&key("")?).await?, is_owner }.html()
}

async fn add_member(site: State<Site>, form: Form<Account>) -> web::Result<Redirect> {
    create_user(&site, Account { id: key(&Uuid::new_v4().to_string())?, team: String::new(), ..form.0 }).await?;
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
