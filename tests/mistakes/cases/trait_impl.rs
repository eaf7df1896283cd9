trait Cart {
    fn add(&self);
}

struct Shop;

#[outpost::service]
impl Cart for Shop { // here
    fn add(&self) {}
}

fn main() {}
