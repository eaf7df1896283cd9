//! Measures how much a race for unique values slows down other writes.
//!
//! The racers would take CPU time away from the writers even if they never conflicted. The baseline therefore has them
//! register the same number of accounts without an email address. Throughput without any racers is shown for reference.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use serde::Deserialize;

use crate::{
    client::{self, Caller, Connection, TIMEOUT},
    deployment::Deployment,
    options::Options,
    report::{self, Series, Target},
    tickets::{self, Updates, WRITERS},
};

const REGISTER: &str = "/helpdesk.Accounts/Register";
const LIST: &str = "/helpdesk.Accounts/List";
const RACERS: usize = 256;
const VALUES: usize = 1000;
/// Number of accounts that try to take each value. Their calls are consecutive, so they are in flight together.
const CONTENDERS: usize = 4;

/// Registrations of new accounts.
struct Race {
    /// The prefix of all account IDs and email addresses.
    prefix: String,
    has_emails: bool,
    next_attempt: AtomicUsize,
    /// The account that has won each email address.
    winners: Mutex<BTreeMap<String, String>>,
    is_over: AtomicBool,
}

impl Race {
    fn new(prefix: String, has_emails: bool) -> Arc<Self> {
        let next_attempt = AtomicUsize::new(0);
        Arc::new(Self { prefix, has_emails, next_attempt, winners: Mutex::default(), is_over: AtomicBool::new(false) })
    }
}

impl Caller for Arc<Race> {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let attempt = self.next_attempt.fetch_add(1, Relaxed);
        if attempt >= VALUES * CONTENDERS {
            self.is_over.store(true, Relaxed);
            return Ok(false);
        }
        let id = format!("{}{attempt}", self.prefix);
        let email = if self.has_emails {
            format!("{}{}@example.com", self.prefix, attempt / CONTENDERS)
        } else {
            String::new()
        };
        match connection.send(REGISTER, "", &format!(r#"{{"id":"{id}","email":"{email}"}}"#)).await? {
            (200, _) if self.has_emails => {
                let previous = self.winners.lock().expect("the lock is never poisoned").insert(email, id);
                assert_eq!(previous, None, "expected each value to be won only once");
            }
            (200, _) => {}
            (409, response) if self.has_emails && response.to_lowercase().contains("already_exists") => {}
            (status, response) => return Err(io::Error::other(format!("unexpected status {status}: {response}"))),
        }
        Ok(true)
    }
}

/// Updates that stop when a race is over.
#[derive(Clone)]
struct Bystander {
    updates: Updates,
    race: Arc<Race>,
}

impl Caller for Bystander {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        if self.race.is_over.load(Relaxed) { Ok(false) } else { self.updates.call(connection).await }
    }
}

pub(crate) async fn run(deployment: &Deployment, options: &Options) {
    let server = deployment.address();
    let updates = tickets::activate(server, options.entities).await;
    let mut contended = Series::throughput("during the race");
    let mut uncontended = Series::throughput("same calls without unique values");
    let mut alone = Series::throughput("no other callers");
    for round in 0..options.rounds {
        uncontended.push(run_race(server, updates, &Race::new(format!("baseline-{round}-"), false)).await);
        let race = Race::new(format!("race-{round}-"), true);
        contended.push(run_race(server, updates, &race).await);
        check_winners(deployment, &race).await;
        alone.run(server, updates, WRITERS, options).await;
    }
    let engine = deployment.engine;
    report::print_value(
        engine,
        "256 callers race for 1,000 values",
        "1000 winners in every round",
        "1000",
        report::verdict(true),
    );
    report::print_ratio(engine, "256 other writers", &contended, &uncontended, Target::AtLeast(0.8));
    report::print_ratio(engine, "256 other writers", &contended, &alone, Target::None);
}

/// Runs a race, and returns the throughput of the other writers in the meantime.
async fn run_race(server: SocketAddr, updates: Updates, race: &Arc<Race>) -> f64 {
    let racers = client::run(server, Arc::clone(race), RACERS, TIMEOUT);
    let writers = client::run(server, Bystander { updates, race: Arc::clone(race) }, WRITERS, TIMEOUT);
    let (racers, writers) = tokio::join!(racers, writers);
    assert_eq!(racers.calls, VALUES * CONTENDERS, "expected the race to finish");
    writers.per_second
}

#[derive(Deserialize)]
struct AccountList {
    accounts: Vec<Account>,
}

#[derive(Deserialize)]
struct Account {
    id: String,
    email: String,
}

/// Checks that every value was won, that the index has exactly the winners, and that the losers were rolled back.
async fn check_winners(deployment: &Deployment, race: &Race) {
    const STORED: &str = "SELECT count(*) FROM outpost_entities WHERE module = 'accounts' AND state LIKE $1";
    let winners: Vec<_> = race.winners.lock().expect("the lock is never poisoned").clone().into_iter().collect();
    assert_eq!(winners.len(), VALUES, "expected one winner for each value");

    let mut connection = Connection::open(deployment.address()).await;
    let request = format!(r#"{{"email":"{}"}}"#, race.prefix);
    let response = connection.post(LIST, "", &request).await.expect("failed to list accounts");
    let list: AccountList = serde_json::from_str(response).expect("invalid account list");
    let holders: Vec<_> = list.accounts.into_iter().map(|account| (account.email, account.id)).collect();
    assert!(holders == winners, "expected the index to list exactly the winners, in order");

    let stored = deployment.database.number(STORED, &[format!("%{}%", race.prefix).into()]).await;
    assert_eq!(stored, VALUES as i64, "expected only the winners to be stored");
}
