//! Many calls on one connection between two nodes.

use super::*;

/// Fails with a message of `count` bytes.
struct Wordy;

#[tonic::async_trait]
impl Relay for Wordy {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        Err(Status::aborted("x".repeat(request.get_ref().count as usize)))
    }
}

/// A stream between two nodes whose connection others share.
struct OpenStream {
    asks: mpsc::Sender<Ask>,
    responses: outpost::Streaming<Answer>,
}

impl OpenStream {
    async fn of(kinds: &KindsHandle) -> Self {
        let (asks, open) = mpsc::channel(1);
        let responses = kinds.bidi(ReceiverStream::new(open)).await.unwrap().into_inner();
        Self { asks, responses }
    }

    async fn assert_goes_on(&mut self) {
        self.asks.send(ask("still there")).await.unwrap();
        let response = within("an answer on the connection", self.responses.message()).await;
        assert_eq!(response.unwrap().unwrap().text, "still there");
    }
}

#[tokio::test]
async fn very_long_error_message_arrives_and_ends_no_other_call() {
    let wordy = || async { Ok::<_, BoxError>(RelayServer::new(Wordy)) };
    let kinds = || async { Ok::<_, BoxError>(KindsServer::new(Obedient::default())) };
    let app = move |_: &str| {
        App::new("many", "1.0.0")
            .add(Module::new("relay", wordy).public().stateless())
            .add(Module::new("kinds", kinds).public().stateless())
    };
    let cluster = nodes(2).start_each(app).await;
    cluster.move_module("relay", "n2").await;
    cluster.move_module("kinds", "n2").await;
    let mut beside = OpenStream::of(&cluster.handle("n1")).await;
    for length in [10_000, 100_000, 1_000_000] {
        let failed = cluster.handle::<RelayHandle>("n1").unary(Ask { count: length, ..ask("") }).await.unwrap_err();
        assert_eq!((failed.code(), failed.message().len()), (Code::Aborted, length as usize));
        beside.assert_goes_on().await;
    }
}

#[tokio::test]
async fn cancelled_streams_with_data_in_flight_end_no_other() {
    let (setup, proxy) = outpost_tests::cluster::behind_proxy(nodes(2), "n1").await;
    let cluster = setup.start(|| app(Obedient::default())).await;
    assert_eq!(cluster.host_of("kinds").await, "n1");
    let kinds = cluster.handle("n2");
    let mut beside = OpenStream::of(&kinds).await;
    // Far more than HTTP/2 remembers for what may still arrive of them.
    let mut given_up = Vec::new();
    for _ in 0..1_200 {
        given_up.push(OpenStream::of(&kinds).await);
    }
    let response = "x".repeat(1_000);
    let asked = async {
        for stream in &given_up {
            stream.asks.send(ask(&response)).await.unwrap();
        }
    };
    let on_their_way = proxy.hold_responses(given_up.len() * response.len());
    within("answers on their way", async { tokio::join!(on_their_way, asked) }).await;
    drop(given_up);
    proxy.release_responses();
    beside.assert_goes_on().await;
}

/// The call is over for the module, and for the count of calls, when most of its answer has yet to leave the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_finishes_sending_its_answers() {
    let (setup, proxy) = outpost_tests::cluster::behind_proxy(nodes(2), "n2").await;
    let mut cluster = setup.start(|| app(Obedient::default())).await;
    cluster.move_module("kinds", "n2").await;
    let kinds: KindsHandle = cluster.handle("n1");
    let call = kinds.unary(Ask { payload: vec![1; 3 << 20], ..ask("") });
    let stop = async {
        proxy.slow_responses(32 << 10).await;
        cluster.stop("n2").await
    };
    let (response, stopped) = within("the answer, and the end of the node", async { tokio::join!(call, stop) }).await;
    assert_eq!(response.map(|response| response.into_inner().payload.len()).unwrap(), 3 << 20);
    assert_eq!(stopped.calls_cancelled, 0);
}

#[tokio::test]
async fn client_stream_limit_does_not_apply_between_nodes() {
    let cluster = nodes(2).set("ingress.max_concurrent_streams", "10").start(|| app(Obedient::default())).await;
    cluster.host_of("kinds").await;
    let kinds = cluster.handle(&cluster.node_without("kinds").await);
    let mut open = Vec::new();
    for _ in 0..100 {
        open.push(within("a stream", OpenStream::of(&kinds)).await);
    }
    for stream in &mut open {
        stream.assert_goes_on().await;
    }
}
