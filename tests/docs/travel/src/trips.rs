use std::time::{Duration, SystemTime};

use outpost::prelude::*;
use serde::{Deserialize, Serialize};

use crate::v1::*;

const STEP_DEADLINE: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
enum Step {
    #[default]
    New,
    Reserving,
    Charging,
    Booked,
    Cancelled,
    /// A step that was added by a later release.
    #[serde(other)]
    Unrecognized,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Trip {
    step: Step,
    flight: String,
    card: String,
    /// The receipt number, or the reason for the cancellation.
    detail: String,
    started_at: Option<SystemTime>,
}

pub const UNFINISHED: outpost::Index<Trip, SystemTime> = outpost::Index::new("unfinished", |trip| match trip.step {
    Step::New | Step::Booked | Step::Cancelled => None,
    _ => trip.started_at,
});

pub struct Trips {
    pub ctx: Context,
    pub outbox: Outbox<(FlightsHandle, PaymentsHandle)>,
}

impl KeyedTrips for Trips {
    type State = Trip;

    async fn book(&self, trip: &mut Entity<Trip>, booking: Booking) -> Result<Progress, Status> {
        // If the client repeats its request, don't start the saga again.
        if trip.step == Step::New {
            trip.step = Step::Reserving;
            trip.flight = booking.flight;
            trip.card = booking.card;
            trip.started_at = Some(self.ctx.now());
            let reserve = FlightsCall::reserve(&seat(trip)).within(STEP_DEADLINE);
            self.outbox.send(trip, reserve.reply_to(TripsCall::reserved))?;
        }
        Ok(progress(trip))
    }

    async fn reserved(&self, trip: &mut Entity<Trip>, reply: Reply<Seat, Fare>) -> Result<(), Status> {
        match reply.outcome {
            Outcome::Done(fare) => {
                trip.step = Step::Charging;
                let payment = Payment { trip: trip.key().to_string(), card: trip.card.clone(), cents: fare.cents };
                let charge = PaymentsCall::charge(&payment).within(STEP_DEADLINE);
                self.outbox.send(trip, charge.reply_to(TripsCall::charged))
            }
            Outcome::Failed(status) | Outcome::Unknown(status) => self.cancel(trip, status.message()),
        }
    }

    async fn charged(&self, trip: &mut Entity<Trip>, reply: Reply<Payment, Receipt>) -> Result<(), Status> {
        match reply.outcome {
            Outcome::Done(receipt) => {
                trip.step = Step::Booked;
                trip.detail = receipt.number;
                Ok(())
            }
            Outcome::Failed(status) => self.cancel(trip, status.message()),
            Outcome::Unknown(_) => {
                self.outbox.send(trip, PaymentsCall::void(&reply.request))?;
                self.cancel(trip, "the payment was not confirmed")
            }
        }
    }

    async fn unknown_step(&self, trip: &mut Entity<Trip>, reply: Reply<(), ()>) -> Result<(), Status> {
        let payment = Payment { trip: trip.key().to_string(), ..Payment::default() };
        self.outbox.send(trip, PaymentsCall::void(&payment))?;
        self.cancel(trip, &format!("rolled back during {}", reply.method))
    }

    async fn get(&self, trip: &Entity<Trip>, _: Booking) -> Result<Progress, Status> {
        Ok(progress(trip))
    }
}

impl Trips {
    /// Ends the saga, and releases the seat if one was reserved.
    fn cancel(&self, trip: &mut Entity<Trip>, reason: &str) -> Result<(), Status> {
        if trip.step != Step::Reserving {
            let release = FlightsCall::release(&seat(trip));
            self.outbox.send(trip, release)?;
        }
        trip.step = Step::Cancelled;
        trip.detail = reason.to_owned();
        Ok(())
    }
}

fn seat(trip: &Entity<Trip>) -> Seat {
    Seat { flight: trip.flight.clone(), trip: trip.key().to_string() }
}

fn progress(trip: &Trip) -> Progress {
    Progress { step: format!("{:?}", trip.step), detail: trip.detail.clone() }
}
