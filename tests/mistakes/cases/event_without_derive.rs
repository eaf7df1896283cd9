#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Sold;

struct Shop;

#[outpost::service]
impl Shop {
    #[subscribe]
    pub async fn on_sold(&self, _event: Sold) {} // here
}

fn main() {}
