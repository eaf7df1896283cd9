use outpost::Entity;

struct Tx;

struct Wallet;

#[outpost::service]
impl Wallet {
    pub async fn add(&self, _: &mut Entity<u64>, _: &mut Tx) {} // here
}

fn main() {}
