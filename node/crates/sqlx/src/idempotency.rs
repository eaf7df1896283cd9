//! Makes a request with an `Idempotency-Key` take effect once, by storing its result in its own transaction.

use http::request::Parts;
use outpost_call::context::{error::CallError, idempotency};
use outpost_core::machine::clock;
use outpost_database::text::code;
use outpost_proto::shard::AsKey;
use serde::{Serialize, de::DeserializeOwned};
use sqlx::AssertSqlSafe;
use tonic::Status;

use crate::{Db, Tx, TxFunction, cron::call};

/// The `Idempotency-Key` header of a web request, if it has one. See [`Db::idempotent`].
///
/// With the `axum` feature, this is an extractor, which rejects an invalid key with `400 Bad Request`.
///
/// # Examples
///
/// ```
/// let request = http::Request::post("/payments").header("Idempotency-Key", "8e03978e").body(())?;
/// let key = outpost::sql::IdempotencyKey::of(&request.into_parts().0)?;
/// # Ok::<_, outpost::BoxError>(())
/// ```
#[derive(Debug, Clone)]
pub struct IdempotencyKey {
    key: Option<String>,
    /// The request's method and URL.
    target: String,
}

impl IdempotencyKey {
    /// Reads the key of a request.
    ///
    /// # Errors
    ///
    /// Returns `INVALID_ARGUMENT` if the header is repeated, empty, longer than 255 bytes, or not visible ASCII.
    pub fn of(request: &Parts) -> Result<Self, Status> {
        Ok(Self { key: idempotency::key(&request.headers)?, target: format!("{} {}", request.method, request.uri) })
    }
}

#[cfg(feature = "axum")]
impl<S: Sync> axum::extract::FromRequestParts<S> for IdempotencyKey {
    type Rejection = outpost_call::context::web::error_page::Error;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Ok(Self::of(request)?)
    }
}

impl Db {
    /// Runs `work` in a transaction, unless an earlier request with the same key has committed. Returns its result then.
    ///
    /// - `scope` says whose key it is, such as the ID of the user. Keys with different scopes have nothing to do with
    ///   each other, so one client cannot obtain the result of another.
    /// - `request` is what the client has sent, apart from the method and URL. It detects a key that is reused.
    ///
    /// `Ok` commits the transaction and the result, which is kept for `store.dedupe_ttl`. `Err` commits nothing, so a
    /// retry runs `work` again. A retry that overlaps with the first request waits up to two seconds for it. Without a
    /// key, this is an ordinary transaction.
    ///
    /// # Examples
    ///
    /// ```
    /// use axum::{Json, extract::State};
    /// use outpost::{Db, sql::IdempotencyKey, web};
    /// # const USER: i64 = 1;
    ///
    /// async fn pay(State(db): State<Db>, key: IdempotencyKey, Json(cents): Json<i64>) -> web::Result<Json<i64>> {
    ///     let payment = db.idempotent(key, USER, &cents, async |tx| {
    ///         let insert = sqlx::query_scalar("INSERT INTO payments (cents) VALUES ($1) RETURNING id").bind(cents);
    ///         Ok(insert.fetch_one(&mut **tx).await?)
    ///     });
    ///     payment.await.map(Json)
    /// }
    /// # let _: axum::routing::MethodRouter<Db> = axum::routing::post(pay);
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the error of `work` or of the database, `INVALID_ARGUMENT` if the key was used for another request, or
    /// `ABORTED` if the first request is still running.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the transaction may or may not have committed. Retrying with the same key is safe.
    pub async fn idempotent<T, E, F>(
        &self,
        key: IdempotencyKey,
        scope: impl AsKey,
        request: &(impl Serialize + ?Sized),
        work: F,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<sqlx::Error> + From<Status>,
        F: AsyncFnOnce(&mut Tx) -> Result<T, E> + for<'a> TxFunction<'a, Result<T, E>>,
    {
        let mut tx = self.begin().await?;
        let mut record = None;
        if let Some(name) = &key.key {
            let fingerprint = fingerprint(&key.target, request).map_err(|error| json_error("request", &error))?;
            let new = record.insert(scope.with_bytes(|scope| ResultRecord::new("", scope, name, fingerprint)));
            if let Some(stored) = new.claim(&mut tx).await?.map_err(Status::from)? {
                return Ok(serde_json::from_slice(&stored).map_err(|error| json_error("result", &error))?);
            }
        }
        let result = call(work, &mut tx).await?;
        if let Some(record) = record {
            let encoded = serde_json::to_vec(&result).map_err(|error| json_error("result", &error))?;
            record.store(&mut tx, &encoded).await?;
        }
        tx.commit().await?;
        Ok(result)
    }
}

fn fingerprint(target: &str, request: &(impl Serialize + ?Sized)) -> serde_json::Result<u64> {
    let mut value = serde_json::to_value((target, request))?;
    value.sort_all_objects();
    let hash = blake3::hash(value.to_string().as_bytes());
    Ok(u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
}

fn json_error(subject: &str, error: &serde_json::Error) -> Status {
    Status::internal(format!("failed to convert the {subject} of an idempotent request to or from JSON: {error}"))
}

/// The row that holds the result of a request with a key, behind the request's fingerprint.
pub(crate) struct ResultRecord {
    digest: [u8; 32],
    fingerprint: [u8; 8],
}

impl ResultRecord {
    pub(crate) fn new(method: &str, scope: &[u8], key: &str, fingerprint: u64) -> Self {
        // Neither a method nor a key can contain a space.
        let digest = blake3::Hasher::new().update(format!("{method} {key} ").as_bytes()).update(scope).finalize();
        Self { digest: digest.into(), fingerprint: fingerprint.to_be_bytes() }
    }

    /// Inserts the row, or returns the result that it holds.
    ///
    /// A retry only waits briefly for the first request, since it holds a connection meanwhile. If the node of that
    /// request freezes, the server ends its transaction.
    pub(crate) async fn claim(&self, tx: &mut Tx) -> sqlx::Result<Result<Option<Vec<u8>>, CallError>> {
        /// The SQLSTATE `lock_not_available`.
        const LOCKED: &str = "55P03";
        let claim = format!(
            "WITH settings AS MATERIALIZED ( \
                 SELECT current_setting('lock_timeout') AS previous, set_config('lock_timeout', '2s', true), \
                     set_config('idle_in_transaction_session_timeout', '60s', true) AS idle \
             ) \
             INSERT INTO \"{}\".outpost_answers AS answer (module, key, call, at_ms) SELECT '', '', $1, $2 FROM settings \
             ON CONFLICT (module, key, call) DO UPDATE SET at_ms = answer.at_ms \
             RETURNING response, set_config('lock_timeout', (SELECT previous FROM settings), true)",
            tx.schema()
        );
        let now_ms = clock::wall().0.cast_signed();
        let claim = sqlx::query_scalar(AssertSqlSafe(claim)).bind(&self.digest[..]).bind(now_ms);
        let stored: Vec<u8> = match claim.fetch_one(&mut **tx).await {
            Ok(Some(stored)) => stored,
            Ok(None) => return Ok(Ok(None)),
            Err(error) if code(&error) == Some(LOCKED) => return Ok(Err(CallError::IdempotencyKeyInUse)),
            Err(error) => return Err(error),
        };
        let result = stored.strip_prefix(&self.fingerprint).ok_or(CallError::IdempotencyKeyReused);
        Ok(result.map(|result| Some(result.to_vec())))
    }

    pub(crate) async fn store(&self, tx: &mut Tx, result: &[u8]) -> Result<(), sqlx::Error> {
        // Unlike an `UPDATE`, this finds the row through the index even if it was planned while the table was empty.
        let store = format!(
            "INSERT INTO \"{}\".outpost_answers (module, key, call, at_ms) VALUES ('', '', $1, 0) \
             ON CONFLICT (module, key, call) DO UPDATE SET response = $2",
            tx.schema()
        );
        let stored = [&self.fingerprint, result].concat();
        sqlx::query(AssertSqlSafe(store)).bind(&self.digest[..]).bind(stored).execute(&mut **tx).await.map(drop)
    }
}
