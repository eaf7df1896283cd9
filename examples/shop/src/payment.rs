//! Charges cards, and refunds charges. Nothing real is charged.
//!
//! The number of a card is never stored and never logged. Only the fields of `CardFacts` are used further.

use std::time::Duration;

use outpost::{BoxError, Config, DurableMap, Secret};
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use crate::{
    check,
    clock::{self, Month},
    ids,
    v1::{
        Card, Charge, ChargeRequest, ChargeResponse, RefundRequest, RefundResponse,
        payment_server::{self, PaymentServer},
    },
};

/// A valid number that the bank always declines.
const DECLINED_CARD: &str = "4000000000000002";

/// The longest idempotency key, in bytes.
const MAX_KEY_BYTES: usize = 300;

/// The configuration of payments, under `[modules.payment]`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PaymentConfig {
    /// The shop's key at the bank. Without one, charges are marked as made in test mode.
    pub merchant_key: Secret,
    /// The time that the bank takes for a charge. Set it to see a slow module in traces and in the dashboard.
    pub bank_delay_ms: u64,
}

/// Builds the module. It calls no other.
///
/// # Errors
/// Never.
pub async fn new(
    config: Config<PaymentConfig>,
    charges: DurableMap<Option<Charge>>,
) -> Result<PaymentServer<Payment>, BoxError> {
    let test_mode = config.merchant_key.expose().is_empty();
    if test_mode {
        tracing::info!("no merchant key: payments are in test mode");
    }
    let bank_delay = Duration::from_millis(config.bank_delay_ms);
    Ok(PaymentServer::new(Payment { test_mode, bank_delay, charges }))
}

/// The module. The store has each charge under its id.
#[derive(Debug)]
pub struct Payment {
    test_mode: bool,
    bank_delay: Duration,
    charges: DurableMap<Option<Charge>>,
}

/// Stands for the call to a bank. In a sampled trace, its span is inside the span of `Charge`.
#[tracing::instrument(skip_all)]
async fn ask_bank(delay: Duration) {
    tracing::debug!("asking the bank");
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

#[tonic::async_trait]
impl payment_server::Payment for Payment {
    async fn charge(&self, request: Request<ChargeRequest>) -> Result<Response<ChargeResponse>, Status> {
        let ChargeRequest { idempotency_key, amount, card } = request.into_inner();
        if idempotency_key.is_empty() || idempotency_key.len() > MAX_KEY_BYTES {
            return Err(Status::invalid_argument(format!("idempotency_key must be 1 to {MAX_KEY_BYTES} bytes")));
        }
        let amount = check::present("amount", amount)?;
        if amount.currency_code.len() != 3 {
            return Err(Status::invalid_argument("amount.currency_code must be three letters"));
        }
        if amount.minor_units <= 0 {
            return Err(Status::invalid_argument("amount must be more than 0"));
        }
        let card = CardFacts::try_from(check::present("card", card)?)?;
        let today = Month::of(clock::unix_ms());
        ask_bank(self.bank_delay).await;

        let id = ids::of_key("CHARGE", &idempotency_key);
        let new = Charge {
            id: id.clone(),
            amount: Some(amount),
            card_last_four: card.last_four.clone(),
            refunded: false,
            test_mode: self.test_mode,
        };
        let record = |charge: &mut Option<Charge>| match charge {
            Some(earlier) => repeated(earlier, &new),
            None => card.is_accepted(today).map(|()| charge.insert(new).clone()),
        };
        Ok(Response::new(ChargeResponse { charge: Some(self.charges.try_update(&id, record).await?) }))
    }

    async fn refund(&self, request: Request<RefundRequest>) -> Result<Response<RefundResponse>, Status> {
        let charge_id = request.into_inner().charge_id;
        check::id("charge_id", &charge_id)?;
        let refund = |charge: &mut Option<Charge>| {
            let charge =
                charge.as_mut().ok_or_else(|| Status::not_found(format!("there is no charge `{charge_id}`")))?;
            charge.refunded = true;
            Ok(charge.clone())
        };
        Ok(Response::new(RefundResponse { charge: Some(self.charges.try_update(&charge_id, refund).await?) }))
    }
}

/// Returns the earlier charge of an idempotency key. A key can't be used for another amount or card, nor again after a
/// refund: the caller would believe in a payment that does not exist.
fn repeated(earlier: &Charge, new: &Charge) -> Result<Charge, Status> {
    if earlier.amount != new.amount || earlier.card_last_four != new.card_last_four {
        return Err(Status::invalid_argument("idempotency_key was used for another amount or card"));
    }
    if earlier.refunded {
        return Err(Status::failed_precondition("the charge of this idempotency_key was refunded; use a new key"));
    }
    Ok(earlier.clone())
}

/// The facts about a card whose number and date are well-formed. They are safe to log.
#[derive(Debug)]
struct CardFacts {
    last_four: String,
    good_until: Month,
    declined: bool,
}

impl TryFrom<Card> for CardFacts {
    type Error = Status;

    fn try_from(card: Card) -> Result<Self, Status> {
        let number: String = card.number.chars().filter(|character| *character != ' ').collect();
        if !is_card_number(&number) {
            return Err(Status::invalid_argument("the card number is not valid"));
        }
        if !(1..=12).contains(&card.expiry_month) || !(2000..=9999).contains(&card.expiry_year) {
            return Err(Status::invalid_argument("the card's expiry date is not valid"));
        }
        Ok(Self {
            last_four: number[number.len() - 4..].to_owned(),
            good_until: Month { year: card.expiry_year.into(), month: card.expiry_month.into() },
            declined: number == DECLINED_CARD,
        })
    }
}

impl CardFacts {
    fn is_accepted(&self, today: Month) -> Result<(), Status> {
        let why = match (self.good_until < today, self.declined) {
            (true, _) => "has expired",
            (false, true) => "was declined",
            (false, false) => return Ok(()),
        };
        Err(Status::failed_precondition(format!("the card ending in {} {why}", self.last_four)))
    }
}

/// Returns whether a text has 12 to 19 digits, the last of which is the Luhn check digit of the others.
fn is_card_number(number: &str) -> bool {
    if !(12..=19).contains(&number.len()) || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return false;
    }
    let digits = number.bytes().rev().map(|byte| u32::from(byte - b'0'));
    let sum: u32 = digits
        .enumerate()
        .map(|(place, digit)| match (place % 2, digit * 2) {
            (0, _) => digit,
            (_, double @ 10..) => double - 9,
            (_, double) => double,
        })
        .sum();
    sum.is_multiple_of(10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Money;

    const GOOD: &str = "4111 1111 1111 1111";
    const TODAY: Month = Month { year: 2025, month: 6 };

    fn card(number: &str, expiry_year: u32, expiry_month: u32) -> Result<CardFacts, Status> {
        CardFacts::try_from(Card { number: number.into(), expiry_month, expiry_year })
    }

    #[test]
    fn the_check_digit_catches_typos() {
        for good in ["4111111111111111", "378282246310005", "5555555555554444", DECLINED_CARD] {
            assert!(is_card_number(good), "{good}");
        }
        let swapped = "5555555555545444";
        for bad in ["4111111111111112", swapped, "0", "", "4111-1111-1111", "411111111111111é"] {
            assert!(!is_card_number(bad), "{bad}");
        }
    }

    #[test]
    fn a_card_is_good_until_its_month_ends() {
        for (year, month, accepted) in [(2025, 6, true), (2026, 1, true), (2025, 5, false)] {
            let response = card(GOOD, year, month).unwrap().is_accepted(TODAY);
            assert_eq!(response.is_ok(), accepted, "{year}-{month}");
        }
        assert!(card(GOOD, 2030, 13).is_err());
    }

    #[test]
    fn only_last_four_card_digits_are_shown() {
        let card = card(DECLINED_CARD, 2030, 1).unwrap();
        let told = format!("{card:?} {}", card.is_accepted(TODAY).unwrap_err());
        assert!(told.contains("0002") && !told.contains("00000002"), "{told}");
    }

    #[test]
    fn idempotency_key_stands_for_one_charge() {
        let charge = |cents| Charge { amount: Some(Money::us_cents(cents)), ..Charge::default() };
        assert_eq!(repeated(&charge(500), &charge(500)).unwrap(), charge(500));
        assert_eq!(repeated(&charge(500), &charge(501)).unwrap_err().code(), tonic::Code::InvalidArgument);
        let refunded = Charge { refunded: true, ..charge(500) };
        assert_eq!(repeated(&refunded, &charge(500)).unwrap_err().code(), tonic::Code::FailedPrecondition);
    }
}
