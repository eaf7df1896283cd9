use std::collections::BTreeSet;

use outpost::prelude::*;

use crate::v1::{Fare, KeyedFlights, Seat};

/// The trips that have a seat on a flight.
type Seats = BTreeSet<String>;

pub struct Flights;

impl KeyedFlights for Flights {
    type State = Seats;

    async fn reserve(&self, seats: &mut Entity<Seats>, seat: Seat) -> Result<Fare, Status> {
        if seats.len() >= 2 {
            return Err(Status::failed_precondition("the flight is full"));
        }
        seats.insert(seat.trip);
        Ok(Fare { cents: 19_900 })
    }

    async fn release(&self, seats: &mut Entity<Seats>, seat: Seat) -> Result<(), Status> {
        seats.remove(&seat.trip);
        Ok(())
    }
}
