//! Runs an existing tonic service as an Outpost module.

use hello::greeter_server::{Greeter, GreeterServer};
use hello::{HelloReply, HelloRequest};
use tonic::{Request, Response, Status};

mod hello {
    tonic::include_proto!("hello");
}

struct MyGreeter; // Your existing service, unchanged.

#[tonic::async_trait]
impl Greeter for MyGreeter {
    async fn say_hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
        Ok(Response::new(HelloReply { message: format!("Hello {}!", request.into_inner().name) }))
    }
}

async fn greeter() -> Result<GreeterServer<MyGreeter>, outpost::BoxError> {
    Ok(GreeterServer::new(MyGreeter)) // The value you would pass to `Server::builder().add_service(..)`.
}

fn main() -> std::process::ExitCode {
    // The service has no in-memory state, so the cluster is free to move it at any time.
    let greeter = outpost::Module::new("greeter", greeter).stateless().public();
    outpost::App::new("hello", "1.0.0").add(greeter).main()
}
