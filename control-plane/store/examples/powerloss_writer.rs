//! Writer and checker for power-loss tests.
//!
//! `powerloss_writer write DIR` writes forever and prints one line per acknowledged write. `powerloss_writer check DIR
//! ACKED` fails unless every name in the file ACKED is in the store. A checkpoint is taken every few hundred writes, so
//! that power losses also hit checkpoints.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::json;
use skiff_api::Object;
use skiff_engine::{Outcome, Write};
use skiff_store::seal::StorageKey;
use skiff_store::{Store, StoreConfig};

const WRITERS: usize = 16;
const CHECKPOINT_BYTES: u64 = 512 << 10;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["write", dir] => write(open(dir)?).await,
        ["check", dir, acknowledged] => check(&open(dir)?, Path::new(acknowledged)).await,
        _ => Err("usage: powerloss_writer write DIR | check DIR ACKED".into()),
    }
}

fn open(dir: &str) -> Result<Store, Box<dyn Error>> {
    let key = StorageKey::new(&[1; 32], Path::new("the key of the test"));
    let config = StoreConfig {
        checkpoint_bytes: CHECKPOINT_BYTES,
        ..StoreConfig::new(Path::new(dir), 1, key)
    };
    Ok(Store::open(config, Box::new(|_, _| ()))?)
}

/// A ConfigMap whose name ends with the length of its data, so that `check` can verify it.
fn object(number: u64) -> Result<Object, Box<dyn Error + Send + Sync>> {
    let len = number.wrapping_mul(7919) % 3000;
    let data = "x".repeat(usize::try_from(len)?);
    Ok(Object::from_value(json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": format!("c{number}-{len}"), "namespace": "default"},
        "data": {"k": data}}))?)
}

async fn write(store: Store) -> Result<(), Box<dyn Error>> {
    let numbers = Arc::new(AtomicU64::new(0));
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..WRITERS {
        let (store, numbers) = (store.clone(), numbers.clone());
        writers.spawn(async move {
            loop {
                let object = object(numbers.fetch_add(1, Ordering::Relaxed))?;
                let name = object.key().name.clone();
                let outcomes = store.propose(vec![Write::create(object)]).await?;
                if let [Outcome::Done(_)] = outcomes.as_slice() {
                    writeln!(std::io::stdout(), "{name}")?;
                } else {
                    return Err::<(), Box<dyn Error + Send + Sync>>(
                        "a new object's name already exists".into(),
                    );
                }
            }
        });
    }
    while let Some(ended) = writers.join_next().await {
        ended?.map_err(|err| -> Box<dyn Error> { err })?;
    }
    Ok(())
}

async fn check(store: &Store, acknowledged: &Path) -> Result<(), Box<dyn Error>> {
    let state = store.read().await?;
    let found: BTreeMap<&str, usize> =
        state.objects().map(|object| (object.key().name.as_ref(), object.body().len())).collect();
    let text = std::fs::read_to_string(acknowledged)?;
    for name in text.lines() {
        let Some(body) = found.get(name) else {
            return Err(format!("{name} was acknowledged but is missing").into());
        };
        let len: usize = name.rsplit('-').next().unwrap_or_default().parse()?;
        if *body < len {
            return Err(format!("{name} has {body} bytes and should have over {len}").into());
        }
    }
    Ok(())
}
