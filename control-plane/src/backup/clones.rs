//! The clones that a server has made on its own behalf. They are operations of a client, so the binary supplies them, and the
//! server does not depend on their code.

use std::io;

use futures_util::future::BoxFuture;
use skiff_backup::wire::Rehearsal;
use skiff_client::Client;
use skiff_engine::policy::backup::drill::{Outcome, Settings};

/// Makes and deletes the temporary clones of a namespace, through an administrator's connection.
pub trait TemporaryClones: Sync + std::fmt::Debug {
    /// Runs a scheduled drill, and records its result.
    fn drill<'a>(
        &self,
        client: Client,
        namespace: &'a str,
        settings: Settings,
    ) -> BoxFuture<'a, io::Result<Outcome>>;

    /// Creates the clone for a rehearsal.
    fn begin_rehearsal<'a>(
        &self,
        client: Client,
        namespace: &'a str,
    ) -> BoxFuture<'a, io::Result<Rehearsal>>;

    /// Deletes that clone.
    fn end_rehearsal<'a>(
        &self,
        client: Client,
        namespace: &'a str,
    ) -> BoxFuture<'a, io::Result<()>>;
}
