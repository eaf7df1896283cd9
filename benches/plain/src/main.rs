//! Serves the site on port 7000 and the gRPC service on port 7001.

mod counter;
mod site;

use tokio::net::TcpListener;
use tonic::transport::Server;

mod v1 {
    tonic::include_proto!("app.v1");
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let counter = counter::Counter::connect(&std::env::var("DATABASE_URL")?).await?;
    let service = v1::counter_server::CounterServer::new(counter.clone());
    let grpc = Server::builder().add_service(service).serve("127.0.0.1:7001".parse()?);
    let web = axum::serve(TcpListener::bind("127.0.0.1:7000").await?, site::new(counter));
    tokio::select! {
        result = grpc => result?,
        result = web.into_future() => result?,
        result = tokio::signal::ctrl_c() => result?,
    }
    Ok(())
}
