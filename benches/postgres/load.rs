//! The calls that are made to the wallet service.

use std::{
    io,
    net::SocketAddr,
    ops::Range,
    sync::{Arc, Mutex},
};

use crate::client::{Caller, Connection};

const DEPOSIT: &str = "/wallets.v1.Wallet/Deposit";
const TRANSFER: &str = "/wallets.v1.Wallet/Transfer";
/// Initial balance of every wallet, which is large enough that transfers never run out of funds.
const INITIAL_CENTS: u32 = 1_000_000_000;

/// The calls to make, along with the keys of the wallets to use.
#[derive(Clone)]
pub(crate) enum Workload {
    /// Deposits to random wallets.
    Deposits(Range<usize>),
    /// Deposits to random wallets, each with a unique `Idempotency-Key` header.
    IdempotentDeposits(Range<usize>),
    /// One deposit to each wallet. The remaining keys are shared between the callers.
    FirstDeposits(Arc<Mutex<Range<usize>>>),
    /// Transfers between random wallets.
    Transfers(Range<usize>),
}

impl Workload {
    pub(crate) fn first_deposits(keys: Range<usize>) -> Self {
        Self::FirstDeposits(Arc::new(Mutex::new(keys)))
    }
}

impl Caller for Workload {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        match self {
            Self::Deposits(keys) => {
                connection.post(DEPOSIT, "", &deposit(&random_key(keys), 1)).await?;
            }
            Self::IdempotentDeposits(keys) => {
                let header = format!("idempotency-key: {:032x}\r\n", rand::random::<u128>());
                connection.post(DEPOSIT, &header, &deposit(&random_key(keys), 1)).await?;
            }
            Self::FirstDeposits(keys) => {
                let Some(key) = keys.lock().expect("the lock is never poisoned").next() else { return Ok(false) };
                let response = connection.post(DEPOSIT, "", &deposit(&key.to_string(), 1)).await?;
                let balance = (INITIAL_CENTS + 1).to_string();
                assert!(response.contains(&balance), "expected the stored balance to be loaded, got {response}");
            }
            Self::Transfers(keys) => {
                let body = format!(r#"{{"owner":"{}","to":"{}","cents":1}}"#, random_key(keys), random_key(keys));
                connection.post(TRANSFER, "", &body).await?;
            }
        }
        Ok(true)
    }
}

fn random_key(keys: &Range<usize>) -> String {
    rand::random_range(keys.clone()).to_string()
}

fn deposit(owner: &str, cents: u32) -> String {
    format!(r#"{{"owner":"{owner}","cents":{cents}}}"#)
}

/// Deposits the initial balance into a new wallet.
pub(crate) async fn create_wallet(server: SocketAddr, owner: &str) {
    Connection::open(server).await.post(DEPOSIT, "", &deposit(owner, INITIAL_CENTS)).await.expect("call failed");
}
