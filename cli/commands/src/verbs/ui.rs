//! `skiff ui`: serves the web UI until it is stopped, and prints login links.

use skiff_api::{Kind, Reason};
use skiff_client::{Request, request::collection_path};
use skiff_ui::{Settings, Ui};

use crate::args::{Connection, UiArgs};
use crate::client::connect::{Cluster, context_name};
use crate::output::error::CliError;
use crate::output::print;

pub(crate) async fn run(
    connection: &Connection,
    cluster: &Cluster,
    args: &UiArgs,
) -> Result<(), CliError> {
    let home = match cluster
        .client
        .bytes(Request::get(collection_path(Kind::Pod, None)).query("limit", "1"))
        .await
    {
        Ok(_) if !cluster.namespace_named => None,
        Err(error) if !error.is(Reason::Forbidden) => return Err(error.into()),
        Ok(_) | Err(_) => Some(cluster.namespace.clone()),
    };
    let context = context_name(connection);
    let server = cluster.client.servers().first().map(|server| server.host().to_owned());
    let settings = Settings {
        client: cluster.client.clone(),
        cluster: context.iter().cloned().chain(server).collect::<Vec<_>>().join(" at "),
        home,
    };
    let bound = Ui::bind(settings, args.port).await;
    let ui = bound.map_err(|error| {
        CliError::process(
            format!("cannot listen on port {}; choose another with --port", args.port),
            error,
        )
    })?;
    let login = ui.login();
    print::line(&login.new_link())?;
    print::note(
        "Open this link. It logs in one browser, within ten minutes. Press Enter for another link, or Ctrl-C to stop.",
    );
    // Reading the terminal would suspend a background job.
    if !rustix::termios::tcgetpgrp(std::io::stdin())
        .is_ok_and(|foreground| foreground != rustix::process::getpgrp())
    {
        std::thread::spawn(move || {
            std::io::stdin()
                .lines()
                .map_while(Result::ok)
                .try_for_each(|_| print::line(&login.new_link()))
                .is_ok()
        });
    }
    tokio::select! {
        served = ui.serve() => served.map_err(|error| CliError::process("cannot serve the UI", error)),
        stopped = crate::process::until_stopped() => stopped,
    }
}
