//! Users, each of whom belongs to one team.

use outpost::prelude::*;
use serde::{Deserialize, Serialize};

use crate::error::{self, Error};
use crate::ids::{TeamId, UserId};
use crate::input;
use crate::passwords::PasswordsHandle;

/// The user who is logged in. Queries take their team from here, and never from the request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct User {
    pub id: UserId,
    pub name: String,
    pub is_owner: bool,
    pub team: TeamId,
    pub team_name: String,
}

impl User {
    pub fn require_owner(&self) -> Result<(), Error> {
        if self.is_owner {
            Ok(())
        } else {
            Err(Error::NotOwner)
        }
    }
}

pub enum Role {
    Owner,
    Agent,
}

/// A user whose details are valid, and whose password has been hashed.
pub struct NewUser {
    name: String,
    email: String,
    password_hash: String,
}

impl NewUser {
    pub async fn new(
        passwords: &PasswordsHandle,
        name: &str,
        email: &str,
        password: &str,
    ) -> web::Result<Self> {
        Ok(Self {
            name: input::name("name", name)?,
            email: input::email(email)?,
            password_hash: passwords.hash(input::new_password(password)?).await?,
        })
    }

    pub async fn insert(&self, tx: &mut Tx, team: TeamId, role: Role) -> web::Result<UserId> {
        let id = sqlx::query_scalar!(
            r#"INSERT INTO accounts.users (team_id, name, email, password_hash, is_owner)
               VALUES ($1, $2, $3, $4, $5)
               ON CONFLICT (lower(email)) DO NOTHING
               RETURNING id AS "id: UserId""#,
            team as TeamId,
            self.name,
            self.email,
            self.password_hash,
            matches!(role, Role::Owner),
        )
        .fetch_optional(&mut **tx)
        .await
        .map_err(error::from_insert)?;
        Ok(id.ok_or(Error::EmailTaken)?)
    }
}
