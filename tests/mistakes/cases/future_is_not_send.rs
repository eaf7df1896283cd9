struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self) { // here
        let count = std::rc::Rc::new(1);
        async {}.await;
        drop(count);
    }
}

fn main() {}
