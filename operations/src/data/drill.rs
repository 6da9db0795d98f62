//! A drill: clones the newest backup of a namespace, tests the clone and deletes it. It never deletes a namespace that is
//! not marked as this drill's.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, json};
use skiff_client::{ListOptions, Patch, WriteOptions};
use skiff_engine::policy::backup::Damaged;
use skiff_engine::policy::backup::drill::{self, Check, Drill, DrillFailure, Outcome, Settings};
use skiff_objects::{ConfigMap, Pod, Workload};
use skiff_streams::websocket::{self, Side};
use skiff_streams::{End, Output, V5};
use skiff_util::Chain;
use tokio::time::{Instant, sleep, timeout_at};

use super::restore::Expectation;
use super::restore::clone::{Purpose, Request};
use super::{Session, now};
use crate::objects::{POLL_INTERVAL, pods, ready};
use crate::{Error, Progress, data};

/// How long a clone may take to pass, unless the settings say otherwise.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The delay before a failed check is repeated. A database without a readiness probe may still be recovering.
const RETRY: Duration = Duration::from_secs(5);

/// Who runs a drill. Their clones have different names, so that a drill by hand leaves a scheduled one alone.
#[derive(Clone, Copy)]
pub enum Runner {
    /// A person.
    User,
    /// The leader.
    Leader,
}

/// Parses the ConfigMap of a namespace's drill.
///
/// # Errors
/// If it is damaged.
pub fn read(namespace: &str, config: &ConfigMap) -> Result<Drill, Error> {
    Drill::read(config)
        .map_err(|Damaged| data::DataFailure::DamagedDrill(namespace.to_owned()).into())
}

/// The settings of a namespace's scheduled drill, or else the defaults.
///
/// # Errors
/// If they cannot be read.
pub async fn settings(session: &Session, namespace: &str) -> Result<Settings, Error> {
    match session.client.get_opt(&drill::key(namespace)).await? {
        Some(config) => Ok(read(namespace, &config)?.settings),
        None => Ok(Settings { timeout_seconds: TIMEOUT.as_secs(), ..Settings::default() }),
    }
}

/// Runs a drill. With the settings of the scheduled one, it also stores the result.
///
/// # Errors
/// If the result cannot be stored.
pub async fn run(
    session: &Session,
    namespace: &str,
    settings: Settings,
    runner: Runner,
) -> Result<Outcome, Error> {
    let prefix = match runner {
        Runner::User => "drill",
        Runner::Leader => "scheduled-drill",
    };
    let clone = Request {
        schedule: settings.schedule.clone(),
        ..Request::temporary(prefix, namespace, drill::RUN_MAX)
    };
    let outcome = Box::pin(perform(session, &clone, &settings)).await;
    let key = drill::key(namespace);
    let stored = session.client.get_opt(&key).await?;
    let stored = stored.map(|config| read(namespace, &config)).transpose()?;
    if stored.is_some_and(|stored| stored.settings == settings) {
        let result = Some(outcome.clone());
        let patch = Patch::Merge(json!({"data": Drill { settings, result }.data()}));
        let options = WriteOptions::default();
        session.client.patch::<Value>(&key, None, &patch, &options).await?;
    }
    Ok(outcome)
}

async fn perform(session: &Session, clone: &Request, settings: &Settings) -> Outcome {
    let mut outcome =
        Outcome { ended: String::new(), backup: None, failure: None, untested: Vec::new() };
    outcome.failure = match Box::pin(clone.create(session, Purpose::Drill)).await {
        Err(Error::Data(data::DataFailure::Drill(failure))) => Some(failure),
        Err(error) => Some(DrillFailure::Restore(error.to_string())),
        Ok(report) => {
            outcome.backup = Some(report.backup);
            outcome.untested.clone_from(&report.expectation.untested);
            for warning in &report.warnings {
                session.warn(warning);
            }
            match report.errors.into_iter().next() {
                Some(error) => Some(DrillFailure::Restore(error)),
                None => test(session, &clone.new, &report.expectation, settings).await.err(),
            }
        }
    };
    if let Err(error) = clone.remove(session).await {
        session.warn(format!("namespace {} stays until it expires: {error}", clone.new));
    }
    outcome.ended = now().rfc3339();
    outcome
}

async fn test(
    session: &Session,
    namespace: &str,
    expected: &Expectation,
    settings: &Settings,
) -> Result<(), DrillFailure> {
    let limit = Duration::from_secs(settings.timeout_seconds).min(drill::RUN_MAX);
    let deadline = Instant::now() + limit;
    let Session { client, observer } = session;
    let not_ready = |error: Error| {
        session.warn(error.to_string());
        DrillFailure::NotReady
    };
    let all = &expected.workloads;
    match &settings.check {
        None => ready::until(client, all, limit, observer).await.map_err(not_ready)?,
        Some(check) => {
            if let Err(failure) = Box::pin(repeat(session, namespace, check, deadline)).await {
                // This says why a pod does not start, before the evidence is deleted.
                let pods = ready::until(client, all, Duration::ZERO, observer).await;
                drop(pods.map_err(not_ready));
                return Err(failure);
            }
        }
    }
    for openers in &expected.openers {
        until_one_is_ready(session, openers, deadline).await.map_err(not_ready)?;
    }
    Ok(())
}

async fn until_one_is_ready(
    session: &Session,
    workloads: &[Key],
    deadline: Instant,
) -> Result<(), Error> {
    loop {
        let mut last = Ok(());
        for workload in workloads.chunks(1) {
            last = ready::until(&session.client, workload, Duration::ZERO, &session.observer).await;
            if last.is_ok() {
                break;
            }
        }
        if last.is_ok() || Instant::now() >= deadline {
            return last;
        }
        sleep(POLL_INTERVAL * 4).await;
    }
}

/// Runs a check until it succeeds.
async fn repeat(
    session: &Session,
    namespace: &str,
    check: &Check,
    deadline: Instant,
) -> Result<(), DrillFailure> {
    session.note(format!("Running the check in {}", check.target));
    let mut failure = DrillFailure::CheckTimedOut;
    while Instant::now() < deadline {
        let began = Instant::now();
        failure = match timeout_at(deadline, Box::pin(attempt(session, namespace, check))).await {
            Ok(Ok(0)) => return Ok(()),
            Ok(Ok(code)) => DrillFailure::CheckExited(code),
            Ok(Err(error)) => DrillFailure::CheckNotRun(Chain(&error).to_string()),
            // A check that hangs has often failed before, while its pod was starting.
            Err(_) if began.elapsed() > RETRY => return Err(DrillFailure::CheckTimedOut),
            Err(_) => break,
        };
        sleep(RETRY).await;
    }
    Err(failure)
}

/// Why a check has not run to its end.
#[derive(Debug, thiserror::Error)]
enum NotRun {
    #[error(transparent)]
    Request(#[from] skiff_client::ClientError),
    #[error("the server doesn't have a resource type {0:?}")]
    UnknownKind(String),
    #[error("cannot connect to {0}: it has no running pod")]
    NoPod(String),
    #[error("the session with the container failed: {0}")]
    Session(String),
}

/// The pod that `KIND/NAME` or a pod's name means.
async fn pod_of(session: &Session, namespace: &str, target: &str) -> Result<Value, NotRun> {
    let client = &session.client;
    let (kind, name) = target.split_once('/').unwrap_or(("pod", target));
    let kind = Kind::by_alias(kind).ok_or_else(|| NotRun::UnknownKind(kind.to_owned()))?;
    let object: Value = client.get(&Key::new(kind, namespace, name)).await?;
    if kind == Kind::Pod {
        return Ok(object);
    }
    let no_pod = || NotRun::NoPod(target.to_owned());
    let options = ListOptions::labels(
        pods::selector(kind, Workload::of(&object)).ok_or_else(no_pod)?.to_string(),
    );
    let all = client.list(Kind::Pod, Some(namespace), &options).await?.items;
    pods::best(client, &all).await.cloned().ok_or_else(no_pod)
}

/// Runs a check once, and returns its exit code.
async fn attempt(session: &Session, namespace: &str, check: &Check) -> Result<u8, NotRun> {
    let pod = pod_of(session, namespace, &check.target).await?;
    let container = pods::default_container(Pod::of(&pod)).unwrap_or_default();
    let request =
        pods::session(&json::key(Kind::Pod, &pod), container, &check.command, false, false);
    let socket = session.client.websocket(&request, V5, &websocket::key()).await?;
    let mut server = Side::Client.open(socket);
    let mut reader = Side::Client.reader(&mut server.from, &server.to);
    while let Ok(Some(message)) = reader.on_channel().await {
        match Output::decode(message) {
            Some(Output::Stdout(data) | Output::Stderr(data)) => {
                (session.observer)(Progress::Output(data.to_vec()));
            }
            Some(Output::End(End::Exited(code))) => return Ok(code),
            Some(Output::End(End::Failed(why))) => return Err(NotRun::Session(why)),
            None => {}
        }
    }
    Err(NotRun::Session("the connection to the server was lost".to_owned()))
}
