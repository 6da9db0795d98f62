//! Certificates for Ingresses from an authority that speaks ACME (RFC 8555). `engine/src/plan/certificates.rs`
//! says which ones are lacking; the leader orders them, one after the other.
//!
//! Nodes have no part in that: a gateway only answers the authority's question whether a host is Skiff's,
//! and gets the answer to it from the leader. The account's key never leaves the servers.

mod account;
mod order;
mod session;
mod settings;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use skiff_api::{Millis, Uid};
use skiff_engine::event::{self, Note, Severity};
use skiff_engine::plan::{Lacking, certificate, lacking_certificates};
use skiff_engine::{Outcome, Stamper, State, Write};
use skiff_store::Store;
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::order::Failure;
use self::settings::Settings;
use crate::network::gateways::Gateways;

/// How soon somebody who asks for a certificate sees something happen.
const PACE: Duration = Duration::from_secs(2);

/// The longest that one order may take: others wait for it.
const ORDER_MAX: Duration = Duration::from_secs(180);

/// After a failure, the next attempt comes so much later, and each further one twice as late. Authorities
/// allow five failures for a host in an hour.
const PAUSE_FIRST: Duration = Duration::from_secs(300);

/// The longest pause: a host whose name was moved here at last gets its certificate the same day.
const PAUSE_MAX: Duration = Duration::from_secs(12 * 3600);

/// The shortest pause after an authority has said that there were too many orders.
const PAUSE_LIMITED: Duration = Duration::from_secs(3600);

/// What an attempt depends on. Once something of it is changed, nobody has to wait for the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Circumstances {
    ingress: Uid,
    generation: i64,
    settings: Option<u64>,
    has_gateway: bool,
}

/// An attempt that failed.
struct Failed {
    under: Circumstances,
    in_a_row: u32,
    next: Instant,
}

/// Runs until it is dropped.
pub(crate) async fn run(store: Store, gateways: Gateways) {
    let mut failed: BTreeMap<_, Failed> = BTreeMap::new();
    let order = |one: &Lacking| {
        (
            one.secret.clone(),
            one.hosts.clone(),
            one.ingress.key().clone(),
        )
    };
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        pace.tick().await;
        let state = store.state();
        let lacking = lacking_certificates(&state, now());
        failed.retain(|known, _| lacking.iter().any(|one| order(one) == *known));
        for one in lacking {
            let under = Circumstances {
                ingress: one.ingress.meta().uid.clone(),
                generation: one.ingress.meta().generation,
                settings: settings::revision(&state),
                has_gateway: !gateways.known(&state, Instant::now()).is_empty(),
            };
            let before = failed.get(&order(&one)).filter(|last| last.under == under);
            if before.is_some_and(|last| Instant::now() < last.next) {
                continue;
            }
            let in_a_row = before.map_or(0, |last| last.in_a_row);
            let Err(why) = obtain(&store, &gateways, &one).await else {
                failed.remove(&order(&one));
                continue;
            };
            let pause = pause(in_a_row, &why, one.is_renewal);
            tell(
                &store,
                &one,
                &complaint(&one, &why, pause),
                Severity::Warning,
            )
            .await;
            let last = Failed {
                under,
                in_a_row: in_a_row.saturating_add(1),
                next: Instant::now() + pause,
            };
            failed.insert(order(&one), last);
        }
    }
}

fn now() -> Millis {
    Millis::from(jiff::Timestamp::now())
}

/// How long to wait after a failure that follows so many others.
fn pause(in_a_row: u32, why: &Failure, is_renewal: bool) -> Duration {
    let pause = PAUSE_FIRST.saturating_mul(2_u32.saturating_pow(in_a_row));
    let least = if matches!(why, Failure::Limited(_)) {
        PAUSE_LIMITED
    } else {
        PAUSE_FIRST
    };
    // A certificate may be good for a day only: its renewal is tried each hour.
    pause.clamp(least, if is_renewal { PAUSE_LIMITED } else { PAUSE_MAX })
}

fn complaint(lacking: &Lacking, why: &Failure, pause: Duration) -> String {
    let secret = &lacking.secret.name;
    let minutes = pause.as_secs() / 60;
    let meanwhile = if lacking.is_renewal {
        "; the certificate that is there stays in use"
    } else {
        ""
    };
    format!(
        "no certificate for Secret {secret}: {why}; next attempt in {minutes} minutes{meanwhile}"
    )
}

/// Orders a certificate and puts it into its Secret.
async fn obtain(store: &Store, gateways: &Gateways, lacking: &Lacking) -> Result<(), Failure> {
    if let Some(why) = &lacking.refused {
        return Err(Failure::Refused(why.clone()));
    }
    let state = store.state();
    let settings = Settings::read(&state)?;
    if gateways.known(&state, Instant::now()).is_empty() {
        return Err(Failure::NoGateway);
    }
    let ordering = async {
        let mut session = account::open(store, &settings).await?;
        let (challenge, hosts) = (settings.challenge, &lacking.hosts);
        match order::order(&mut session, gateways, challenge, hosts).await {
            Err(Failure::NoAccount) => {
                let mut session = account::open_new(store, &settings).await?;
                order::order(&mut session, gateways, challenge, hosts).await
            }
            done => done,
        }
    };
    let issued = timeout(ORDER_MAX, ordering)
        .await
        .map_err(|_| Failure::Late)??;
    let renew_at = issued.renew_at;
    let put = |state: &State, stamper: &mut Stamper| certificate(state, lacking, &issued, stamper);
    if !write(store, put).await {
        return Err(Failure::NotStored);
    }
    let hosts: Vec<&str> = lacking.hosts.iter().map(String::as_str).collect();
    let (hosts, secret) = (hosts.join(", "), &lacking.secret.name);
    let said =
        format!("Secret {secret} has a certificate for {hosts}, to be renewed on {renew_at}");
    tell(store, lacking, &said, Severity::Normal).await;
    Ok(())
}

async fn tell(store: &Store, lacking: &Lacking, message: &str, severity: Severity) {
    let note = Note {
        about: &lacking.ingress,
        severity,
        reason: match severity {
            Severity::Normal => "CertificateIssued",
            Severity::Warning => "CertificateFailed",
        },
        message,
        source: "certificate-controller",
    };
    let record = |state: &State, stamper: &mut Stamper| Some(event::record(state, &note, stamper));
    if !write(store, record).await {
        tracing::warn!(message, "an event about a certificate was lost");
    }
}

/// Writes what is made of the state of now, again if somebody else was faster. Whether it is done.
async fn write(store: &Store, make: impl Fn(&State, &mut Stamper) -> Option<Write>) -> bool {
    /// More than a few writers at once have none of these objects.
    const ATTEMPTS: usize = 5;
    for _ in 0..ATTEMPTS {
        let mut stamper = Stamper::new(now(), rand::random());
        let Some(write) = make(&store.state(), &mut stamper) else {
            return false;
        };
        match store.propose(vec![write]).await.as_deref() {
            Ok([Outcome::Done(_)]) => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_are_longer_where_the_authority_says_so() {
        let minutes = |in_a_row, why: &Failure| pause(in_a_row, why, false).as_secs() / 60;
        let failed = Failure::Late;
        let found = [0, 1, 2, 7, 8, u32::MAX].map(|in_a_row| minutes(in_a_row, &failed));
        assert_eq!(found, [5, 10, 20, 640, 720, 720]);
        assert_eq!(pause(9, &failed, true), Duration::from_secs(3600));
        let limited = Failure::Limited("too many certificates".to_owned());
        assert_eq!(
            [0, 5].map(|in_a_row| minutes(in_a_row, &limited)),
            [60, 160]
        );
    }
}
