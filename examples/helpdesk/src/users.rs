//! Accounts and their sessions.

use argon2::{Argon2, PasswordHasher as _, PasswordVerifier as _};
use outpost::{Budget, prelude::*};

use crate::{DAY, require, team_of, v1::*};

pub const EMAIL: Index<User, String> = Index::unique("email", |user| Some(user.email.to_lowercase()));
pub const SESSIONS: Index<User, String> = Index::many("sessions", |user| user.sessions.clone());

pub fn module() -> Module {
    // Hashing a password is slow by design, so it gets its own thread.
    Module::entities("users", Users).budget(Budget::new().threads(1)).index(EMAIL).index(SESSIONS).readable_by(["site"])
}

/// Returns the form in which a session token is stored, so that a leaked database doesn't let anyone log in.
pub fn digest(token: &str) -> String {
    blake3::hash(token.as_bytes()).to_string()
}

struct Users(Outbox<TeamsHandle>);

impl KeyedUsers for Users {
    type State = User;

    async fn create(&self, user: &mut Entity<User>, account: Account) -> Result<(), Status> {
        let Account { id, name, email, password, team, card } = account;
        require((1..=100).contains(&name.len()) && team.len() <= 100, "Names must have 1 to 100 characters.")?;
        require(email.contains('@') && email.len() <= 254, "Enter a valid email address.")?;
        require(password.len() >= 8, "The password must have at least 8 characters.")?;
        let hash = Argon2::default().hash_password(password.as_bytes()).expect("the default parameters are valid");
        **user = User { name, email, password_hash: hash.to_string(), is_owner: !team.is_empty(), sessions: vec![] };
        if user.is_owner {
            // If the address is taken, the commit fails, so the team is never created or charged.
            let team = Team { id: team_of(&id), name: team, email: user.email.clone(), card, ..Team::default() };
            self.0.send(user, TeamsCall::start(&team))?;
        }
        Ok(())
    }

    async fn log_in(&self, user: &mut Entity<User>, Account { id, password, .. }: Account) -> Result<Session, Status> {
        let verified = Argon2::default().verify_password(password.as_bytes(), user.password_hash.as_str());
        verified.map_err(|_| Status::unauthenticated("Wrong password."))?;
        if user.sessions.len() >= 20 {
            let oldest = user.sessions.remove(0);
            user.cancel_reminder(&oldest);
        }
        let token = uuid::Uuid::new_v4().to_string();
        let stored = Session { id: id.clone(), token: digest(&token) };
        user.remind(&stored.token, UsersCall::log_out(&stored).after(30 * DAY))?;
        user.sessions.push(stored.token);
        Ok(Session { id, token })
    }

    async fn log_out(&self, user: &mut Entity<User>, session: Session) -> Result<(), Status> {
        user.sessions.retain(|token| *token != session.token);
        user.cancel_reminder(&session.token);
        Ok(())
    }
}
