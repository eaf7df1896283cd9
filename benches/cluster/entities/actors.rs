//! Baselines built on other actor libraries. Each function spawns `count` actors and returns a closure that calls the
//! actor at a given index.
//!
//! Actor addresses are looked up by index in a `Vec`. A real application would need a registry keyed by ID, which would
//! add to these numbers.

use ractor::{ActorProcessingErr, ActorRef, RpcReplyPort};

use super::app::{Player, Score, player};

impl actix::Actor for Score {
    type Context = actix::Context<Self>;
}

impl actix::Message for Player {
    type Result = u64;
}

impl actix::Handler<Player> for Score {
    type Result = u64;

    fn handle(&mut self, _: Player, _: &mut Self::Context) -> u64 {
        self.add()
    }
}

pub(super) fn actix(count: usize) -> impl AsyncFn(usize) -> u64 {
    let actors: Vec<_> = (0..count).map(|_| actix::Actor::start(Score::default())).collect();
    async move |number: usize| actors[number].send(player(number)).await.expect("call failed")
}

impl xtra::Actor for Score {
    type Stop = ();

    async fn stopped(self) {}
}

impl xtra::Handler<Player> for Score {
    type Return = u64;

    async fn handle(&mut self, _: Player, _: &mut xtra::Context<Self>) -> u64 {
        self.add()
    }
}

pub(super) fn xtra(count: usize) -> impl AsyncFn(usize) -> u64 {
    let actors: Vec<_> = (0..count).map(|_| xtra::spawn_tokio(Score::default(), xtra::Mailbox::unbounded())).collect();
    async move |number: usize| actors[number].send(player(number)).await.expect("call failed")
}

struct Scorer;

impl ractor::Actor for Scorer {
    type Msg = (Player, RpcReplyPort<u64>);
    type State = Score;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<Score, ActorProcessingErr> {
        Ok(Score::default())
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        message: Self::Msg,
        score: &mut Score,
    ) -> Result<(), ActorProcessingErr> {
        let (_, reply) = message;
        Ok(reply.send(score.add())?)
    }
}

pub(super) async fn ractor(count: usize) -> impl AsyncFn(usize) -> u64 {
    let mut actors = Vec::with_capacity(count);
    for _ in 0..count {
        actors.push(ractor::Actor::spawn(None, Scorer, ()).await.expect("failed to spawn actor").0);
    }
    async move |number: usize| {
        actors[number]
            .call(|reply| (player(number), reply), None)
            .await
            .expect("failed to send message to actor")
            .expect("call failed")
    }
}
