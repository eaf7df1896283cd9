//! The `payment` module, a simulated payment processor. Each charge is a durable entity.
//!
//! Card numbers are never stored or logged. After validation, a card is reduced to a token, which only retains the last
//! four digits of the number.
//!
//! This module stands in for an external provider, and can be replaced with one. It therefore doesn't rely on
//! exactly-once delivery, and detects duplicate and late calls by their idempotency key.

use std::time::Duration;

use outpost::{Config, Entity, Secret};
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::{
    check,
    clock::{self, Month},
    ids,
    v1::{
        Card, Charge, ChargeRequest, ChargeResponse, RefundRequest, RefundResponse, TokenizeRequest, TokenizeResponse,
        payment_server::KeyedPayment,
    },
};

/// A well-formed card number that is always declined, for testing.
const DECLINED_CARD: &str = "4000000000000002";

/// Maximum length of an idempotency key, in bytes.
const MAX_KEY_BYTES: usize = 300;

/// Settings from the `[modules.payment]` table of the configuration file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PaymentConfig {
    /// The shop's API key for the bank. If empty, charges are made in test mode.
    pub merchant_key: Secret,
    /// Simulated bank latency per charge. Increase it to see what a slow module looks like in traces and the dashboard.
    pub bank_delay_ms: u64,
}

/// Creates the `payment` service.
#[must_use]
pub fn new(config: Config<PaymentConfig>) -> Payment {
    let PaymentConfig { merchant_key, bank_delay_ms } = config.into_inner();
    let test_mode = merchant_key.expose().is_empty();
    if test_mode {
        tracing::info!("no merchant key configured; payments are in test mode");
    }
    Payment { test_mode, bank_delay: Duration::from_millis(bank_delay_ms) }
}

/// The `payment` service. Each charge is stored under its idempotency key.
#[derive(Debug)]
pub struct Payment {
    test_mode: bool,
    bank_delay: Duration,
}

/// Simulates the request to the bank. In a sampled trace, this appears as a child span of the `Charge` call.
#[tracing::instrument(skip_all)]
async fn ask_bank(delay: Duration) {
    tracing::debug!("calling the bank");
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

impl KeyedPayment for Payment {
    type State = Charge;

    async fn tokenize(&self, request: TokenizeRequest) -> Result<TokenizeResponse, Status> {
        let card = check::required("card", request.card)?;
        let token = CardToken::new(&card, Month::from_unix_ms(clock::unix_ms()))?;
        Ok(TokenizeResponse { card_token: token.encode() })
    }

    async fn charge(&self, charge: &mut Entity<Charge>, request: ChargeRequest) -> Result<ChargeResponse, Status> {
        let ChargeRequest { idempotency_key, amount, card_token } = request;
        let id = charge_id(&idempotency_key)?;
        let amount = check::required("amount", amount)?;
        if amount.currency_code.len() != 3 {
            return Err(Status::invalid_argument("`amount.currency_code` must be a three-letter code"));
        }
        if amount.minor_units <= 0 {
            return Err(Status::invalid_argument("`amount` must be positive"));
        }
        let card = CardToken::decode(&card_token)?;
        let new = Charge {
            id,
            amount: Some(amount),
            card_last_four: card.last_four.clone(),
            refunded: false,
            test_mode: self.test_mode,
        };
        // The entity is locked until this method returns, so concurrent retries cannot charge the card twice.
        if charge.exists() {
            return Ok(ChargeResponse { charge: Some(replay_charge(charge, &new)?) });
        }
        ask_bank(self.bank_delay).await;
        card.authorize()?;
        **charge = new.clone();
        Ok(ChargeResponse { charge: Some(new) })
    }

    async fn refund(&self, charge: &mut Entity<Charge>, request: RefundRequest) -> Result<RefundResponse, Status> {
        // If the charge has not arrived yet, this creates a record that causes it to be rejected when it does.
        charge.id = charge_id(&request.idempotency_key)?;
        charge.refunded = true;
        Ok(RefundResponse { charge: Some(Charge::clone(charge)) })
    }
}

fn charge_id(idempotency_key: &str) -> Result<String, Status> {
    if idempotency_key.is_empty() || idempotency_key.len() > MAX_KEY_BYTES {
        return Err(Status::invalid_argument(format!("`idempotency_key` must be 1 to {MAX_KEY_BYTES} bytes long")));
    }
    Ok(ids::from_key("CHARGE", idempotency_key))
}

/// Returns the existing charge for a retried request.
///
/// Reusing a key with a different amount or card, or after a refund, is an error. Returning the existing charge in
/// those cases would lead the caller to believe that a payment had been made.
fn replay_charge(earlier: &Charge, new: &Charge) -> Result<Charge, Status> {
    if earlier.refunded {
        return Err(Status::failed_precondition("the charge for this `idempotency_key` was refunded; use a new key"));
    }
    if earlier.amount != new.amount || earlier.card_last_four != new.card_last_four {
        return Err(Status::invalid_argument("`idempotency_key` was already used with a different amount or card"));
    }
    Ok(earlier.clone())
}

/// A validated card. The full number is omitted, so this type is safe to store and log.
///
/// A real provider keeps the card in a vault and returns a random token. The simulated bank only needs to know whether
/// to decline the card, so its tokens are self-contained.
#[derive(Debug, PartialEq, Eq)]
struct CardToken {
    last_four: String,
    declined: bool,
}

impl CardToken {
    fn new(card: &Card, today: Month) -> Result<Self, Status> {
        let number: String = card.number.chars().filter(|character| *character != ' ').collect();
        if !is_card_number(&number) {
            return Err(Status::invalid_argument("invalid card number"));
        }
        if !(1..=12).contains(&card.expiry_month) || !(2000..=9999).contains(&card.expiry_year) {
            return Err(Status::invalid_argument("invalid card expiry date"));
        }
        let last_four = number[number.len() - 4..].to_owned();
        let expiry = Month { year: card.expiry_year.into(), month: card.expiry_month.into() };
        if expiry < today {
            return Err(Status::failed_precondition(format!("the card ending in {last_four} has expired")));
        }
        Ok(Self { last_four, declined: number == DECLINED_CARD })
    }

    fn encode(&self) -> String {
        format!("tok_{}_{}", if self.declined { "declined" } else { "valid" }, self.last_four)
    }

    fn decode(token: &str) -> Result<Self, Status> {
        match token.rsplit_once('_') {
            Some((kind @ ("tok_valid" | "tok_declined"), last_four)) if last_four.len() == 4 => {
                Ok(Self { last_four: last_four.to_owned(), declined: kind == "tok_declined" })
            }
            _ => Err(Status::invalid_argument("invalid `card_token`: expected a token returned by `Tokenize`")),
        }
    }

    fn authorize(&self) -> Result<(), Status> {
        if self.declined {
            return Err(Status::failed_precondition(format!("the card ending in {} was declined", self.last_four)));
        }
        Ok(())
    }
}

/// Returns `true` if `number` consists of 12 to 19 digits and passes the Luhn check.
fn is_card_number(number: &str) -> bool {
    if !(12..=19).contains(&number.len()) || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return false;
    }
    let digits = number.bytes().rev().map(|byte| u32::from(byte - b'0'));
    let sum: u32 = digits
        .enumerate()
        .map(|(position, digit)| match (position % 2, digit * 2) {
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

    fn card(number: &str, expiry_year: u32, expiry_month: u32) -> Result<CardToken, Status> {
        CardToken::new(&Card { number: number.into(), expiry_month, expiry_year }, TODAY)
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
    fn card_is_valid_through_its_expiry_month() {
        for (year, month, accepted) in [(2025, 6, true), (2026, 1, true), (2025, 5, false)] {
            assert_eq!(card(GOOD, year, month).is_ok(), accepted, "{year}-{month}");
        }
        assert!(card(GOOD, 2030, 13).is_err());
    }

    #[test]
    fn only_last_four_card_digits_are_shown() {
        let card = card(DECLINED_CARD, 2030, 1).unwrap();
        let output = format!("{card:?} {} {}", card.encode(), card.authorize().unwrap_err());
        assert!(output.contains("0002") && !output.contains("00000002"), "{output}");
    }

    #[test]
    fn token_survives_a_round_trip() {
        for number in [GOOD, DECLINED_CARD] {
            let token = card(number, 2030, 1).unwrap();
            assert_eq!(CardToken::decode(&token.encode()).unwrap(), token);
        }
        assert!(CardToken::decode(GOOD).is_err());
    }

    #[test]
    fn idempotency_key_cannot_be_reused_for_another_charge() {
        let charge = |cents| Charge { amount: Some(Money::us_cents(cents)), ..Charge::default() };
        assert_eq!(replay_charge(&charge(500), &charge(500)).unwrap(), charge(500));
        assert_eq!(replay_charge(&charge(500), &charge(501)).unwrap_err().code(), tonic::Code::InvalidArgument);
        let refunded = Charge { refunded: true, ..charge(500) };
        assert_eq!(replay_charge(&refunded, &charge(500)).unwrap_err().code(), tonic::Code::FailedPrecondition);
    }
}
