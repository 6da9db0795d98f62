//! The web UI. It listens on loopback and calls the API as the user, so roles and the audit log apply. Pages are
//! rendered here, with all text escaped, and sent over one stream; `assets/` only puts them into the document.

mod access;
mod action;
mod api;
mod dialogs;
mod link;
mod login;
mod memo;
mod pages;
mod repeats;
mod routes;
mod terminal;
mod view;
mod widgets;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skiff_client::Client;
use tokio::net::TcpListener;

pub use self::dialogs::to_request;
pub use self::login::Login;

/// What a UI works with.
pub struct Settings {
    /// The user's client.
    pub client: Client,
    /// The cluster's name on every page.
    pub cluster: String,
    /// The namespace that pages show at first; `None` for all.
    pub home: Option<String>,
}

/// A UI that listens, but does not serve yet.
pub struct Ui {
    listener: TcpListener,
    app: Arc<routes::App>,
}

impl Ui {
    /// Listens on a loopback port.
    ///
    /// # Errors
    /// The port is not available.
    pub async fn bind(settings: Settings, port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let login = Arc::new(Login::new(listener.local_addr()?.port()));
        Ok(Self {
            listener,
            app: Arc::new(routes::App {
                api: api::Api { client: settings.client, memo: memo::Memo::default() },
                cluster: settings.cluster,
                home: settings.home,
                login,
                repeats: repeats::Repeats::default(),
                terminals: terminal::Terminals::default(),
            }),
        })
    }

    /// The source of login links.
    #[must_use]
    pub fn login(&self) -> Arc<Login> {
        Arc::clone(&self.app.login)
    }

    /// Serves until the future is dropped.
    ///
    /// # Errors
    /// The listener fails.
    pub async fn serve(self) -> io::Result<()> {
        axum::serve(self.listener, routes::router(self.app)).await
    }
}
