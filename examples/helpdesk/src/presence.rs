//! Tracks the viewers of each ticket. The module keeps them in memory, because open pages report every few seconds.

use outpost::{StateClass, Token, prelude::*};

use crate::{MINUTE, unix_time, v1::*};

pub fn module() -> Module {
    Module::entities("presence", Presence).state(StateClass::Ephemeral)
}

struct Presence(Context);

impl KeyedPresence for Presence {
    type State = Viewers;

    async fn ping(&self, viewers: &mut Entity<Viewers>, _: Ticket) -> Result<Viewers, Status> {
        let now = unix_time(&self.0).as_secs();
        viewers.seen.insert(Token::current()?.claim("name").unwrap_or_default(), now);
        viewers.seen.retain(|_, seen| *seen + 10 > now);
        viewers.expire_after(MINUTE)?;
        Ok(Viewers::clone(viewers))
    }
}
