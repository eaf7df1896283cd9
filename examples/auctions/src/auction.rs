//! Keeps an entity for each auction. A reminder closes it when no bid has come for a while.

use std::time::Duration;

use outpost::{BoxError, Broadcast, Entities, Entity, KeyedService, Topic};
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::v1::{
    BidRequest, Lot, LotId, OpenRequest, Sold,
    auction_server::{AuctionCall, AuctionServer, KeyedAuction},
};

pub(crate) async fn new(
    auctions: Entities<Auction>,
    sold: Topic<Sold>,
    lots: Broadcast<Lot>,
) -> Result<AuctionServer<KeyedService<Auctions, Auction>>, BoxError> {
    Ok(AuctionServer::new(auctions.serve(Auctions { sold, lots })))
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Auction {
    /// Empty until the auction opens.
    title: String,
    bidder: String,
    cents: u64,
    seconds: u32,
    is_open: bool,
}

pub(crate) struct Auctions {
    sold: Topic<Sold>,
    lots: Broadcast<Lot>,
}

impl KeyedAuction for Auctions {
    type State = Auction;

    async fn get(&self, auction: &Entity<Auction>, LotId { id }: LotId) -> Result<Lot, Status> {
        if auction.title.is_empty() {
            return Err(Status::not_found(format!("there is no auction `{id}`")));
        }
        Ok(lot(auction))
    }

    async fn open(&self, auction: &mut Entity<Auction>, request: OpenRequest) -> Result<Lot, Status> {
        let OpenRequest { id, title, seconds } = request;
        check("title", &title)?;
        if !auction.title.is_empty() {
            return Err(Status::already_exists(format!("there is an auction `{id}` already")));
        }
        **auction = Auction { title, seconds, is_open: true, ..Auction::default() };
        self.wait_for_bids(auction, id)
    }

    async fn bid(&self, auction: &mut Entity<Auction>, request: BidRequest) -> Result<Lot, Status> {
        let BidRequest { id, bidder, cents } = request;
        check("bidder", &bidder)?;
        if !auction.is_open {
            return Err(Status::failed_precondition("the auction is not open"));
        }
        if cents <= auction.cents {
            return Err(Status::failed_precondition(format!("bid more than {} cents", auction.cents)));
        }
        auction.bidder = bidder;
        auction.cents = cents;
        self.wait_for_bids(auction, id)
    }

    async fn close(&self, auction: &mut Entity<Auction>, _: LotId) -> Result<Lot, Status> {
        let Lot { id, title, bidder, cents, .. } = lot(auction);
        if !bidder.is_empty() {
            self.sold.publish(auction, &Sold { id, title, buyer: bidder, cents })?;
        }
        auction.is_open = false;
        self.show(auction)
    }
}

impl Auctions {
    /// Sets the reminder that closes the auction. It replaces that of the last bid.
    fn wait_for_bids(&self, auction: &mut Entity<Auction>, id: String) -> Result<Lot, Status> {
        let pause = Duration::from_secs(auction.seconds.into());
        auction.remind("close", AuctionCall::close(&LotId { id }).after(pause))?;
        self.show(auction)
    }

    /// Returns an auction that has changed. Its open pages get it too, after the commit.
    fn show(&self, auction: &Entity<Auction>) -> Result<Lot, Status> {
        self.lots.send(auction.key(), lot(auction))?;
        Ok(lot(auction))
    }
}

fn lot(auction: &Entity<Auction>) -> Lot {
    let Auction { title, bidder, cents, is_open, .. } = &**auction;
    Lot {
        id: auction.key().to_string(),
        title: title.clone(),
        bidder: bidder.clone(),
        cents: *cents,
        is_open: *is_open,
    }
}

fn check(field: &str, text: &str) -> Result<(), Status> {
    let fits = (1..=100).contains(&text.len());
    fits.then_some(()).ok_or_else(|| Status::invalid_argument(format!("`{field}` must have 1 to 100 bytes")))
}
