struct Tx;

struct Billing;

#[outpost::service]
impl Billing {
    pub async fn invoice(&self, _: Tx) {} // here
}

fn main() {}
