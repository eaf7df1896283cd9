use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _: &mut Entity<u32>) { // here
        let count = std::rc::Rc::new(1);
        async {}.await;
        drop(count);
    }
}

fn main() {}
