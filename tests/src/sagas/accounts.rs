//! The `accounts` module, which receives the durable steps.

use std::time::Duration;

use outpost::{Entity, Queries};
use tonic::Status;

use super::{
    common::{AccountPage, AccountState, Action, Effect, Hold, ListRequest},
    fail_occasionally, journal, postpone, previous, v1,
};

/// Lowest allowed balance. Accounts start at zero, and some customers reach this limit.
const MIN_BALANCE: i64 = -700;

pub(super) struct Accounts {
    pub(super) queries: Queries<AccountState>,
}

impl Accounts {
    async fn page(&self, request: ListRequest) -> Result<AccountPage, Status> {
        let page = self.queries.keys(request.prefix.as_str()).limit(500).after(&request.token).await?;
        let accounts = page.items.into_iter().map(|(_, account)| account).collect();
        Ok(AccountPage { accounts, next_token: page.next_token })
    }
}

async fn apply(account: &mut Entity<AccountState>, action: Action) -> Result<Effect, Status> {
    let plan = action.plan.unwrap_or_default();
    // The account is changed first, so that every error has something to roll back.
    account.name.clone_from(&action.account);
    account.balance += plan.amount(action.step());
    let effect = Effect { order: plan.number, step: action.step, balance: account.balance };
    account.effects.push(effect);
    if account.balance < MIN_BALANCE {
        return Err(Status::failed_precondition("insufficient funds"));
    }
    action.check_refusal()?;
    fail_occasionally()?;
    if action.is_racing() {
        action.race().await;
        journal::append(&action)?;
    }
    Ok(effect)
}

impl v1::account_server::KeyedAccount for Accounts {
    type State = AccountState;

    async fn withdraw(&self, account: &mut Entity<AccountState>, action: Action) -> Result<Effect, Status> {
        apply(account, action).await
    }

    async fn deposit(&self, account: &mut Entity<AccountState>, action: Action) -> Result<Effect, Status> {
        apply(account, action).await
    }

    async fn award(&self, account: &mut Entity<AccountState>, action: Action) -> Result<Effect, Status> {
        if action.plan.unwrap_or_default().hold() == Hold::Call {
            return Err(postpone(Duration::from_millis(500)));
        }
        apply(account, action).await
    }

    async fn list(&self, request: ListRequest) -> Result<AccountPage, Status> {
        self.page(request).await
    }
}

impl previous::account_server::KeyedAccount for Accounts {
    type State = AccountState;

    async fn withdraw(&self, account: &mut Entity<AccountState>, action: Action) -> Result<Effect, Status> {
        apply(account, action).await
    }

    async fn deposit(&self, account: &mut Entity<AccountState>, action: Action) -> Result<Effect, Status> {
        apply(account, action).await
    }

    async fn list(&self, request: ListRequest) -> Result<AccountPage, Status> {
        self.page(request).await
    }
}
