//! Fills a copy of a claim, and backs up one claim. The CLI and the leader both run these procedures. Neither changes
//! the claim's own data.

use serde::{Deserialize, Serialize};
use skiff_api::Millis;
use skiff_api::volume::{BACKUP_WARNING, COPYING_AT, Purpose, RENEW_COPY_EVERY, Step};

/// The result of a copy.
#[derive(Serialize, Deserialize)]
pub struct Written {
    /// When the backup was taken; set only if a node unpacked the archive.
    pub taken: Option<String>,
    /// The warning recorded in the archive's trailer if the archive is incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// For how long containers were paused, if the archive is from one point in time.
    #[serde(rename = "pausedMillis", skip_serializing_if = "Option::is_none")]
    pub paused_millis: Option<u64>,
}

/// The operations on one claim and its copies: through the API for the CLI, and directly for the leader.
#[expect(async_fn_in_trait, reason = "only concrete futures are spawned")]
pub trait Copier {
    /// Why an operation failed.
    type Error;

    /// Performs a step. Returns the name of the PersistentVolume that it wrote.
    async fn step(&self, step: Step) -> Result<String, Self::Error>;
    /// Copies an archive to `pv/NAME` or `s3://BUCKET/KEY`.
    async fn transfer(&self, from: &str, to: &str) -> Result<Written, Self::Error>;
    /// Sets an annotation of a copy.
    async fn annotate(&self, copy: &str, name: &str, value: &str) -> Result<(), Self::Error>;
    /// Deletes an incomplete copy, or reports that it remains.
    async fn abandon(&self, copy: &str);
}

/// Keeps a reserved copy from expiring while `writing` fills it.
pub async fn keep_alive<T>(claim: &impl Copier, copy: &str, writing: impl Future<Output = T>) -> T {
    let mut writing = Box::pin(writing);
    loop {
        match tokio::time::timeout(RENEW_COPY_EVERY, &mut writing).await {
            Ok(written) => return written,
            // The next renewal is the retry.
            Err(_) => drop(claim.annotate(copy, COPYING_AT, &now_rfc3339()).await),
        }
    }
}

/// The same, for a copy that stands alone.
///
/// # Errors
/// That of `writing`. The copy is then deleted.
pub async fn fill<T, E>(
    claim: &impl Copier,
    copy: &str,
    writing: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let written = keep_alive(claim, copy, writing).await;
    if written.is_err() {
        claim.abandon(copy).await;
    }
    written
}

/// Backs up the claim's volume at `from` to `node/NAME` or `s3://BUCKET/KEY`. Returns the backup's location.
///
/// # Errors
/// That of the first operation that fails. The backup is then not recorded.
pub async fn back_up<C: Copier>(
    claim: &C,
    from: &str,
    to: &str,
) -> Result<(String, Written), C::Error> {
    let taken = now_rfc3339();
    let (location, written) = match to.strip_prefix("node/").map(str::to_owned) {
        None => (to.to_owned(), claim.transfer(from, to).await?),
        node => {
            let purpose = Purpose::Backup;
            let copy = claim.step(Step::Reserve { node, purpose }).await?;
            let location = format!("pv/{copy}");
            let written = fill(claim, &copy, claim.transfer(from, &location)).await?;
            if let Some(warning) = &written.warning {
                claim.annotate(&copy, BACKUP_WARNING, warning).await?;
            }
            (location, written)
        }
    };
    let place = location.clone();
    claim.step(Step::Record { place, taken }).await?;
    Ok((location, written))
}

fn now_rfc3339() -> String {
    Millis::from(jiff::Timestamp::now()).rfc3339()
}
