//! The UI's HTTP routes. Only the static files and the login need no token.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures_util::{Stream, StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use maud::Markup;
use serde_json::{Value, json};
use skiff_util::Chain;

use crate::access::Access;
use crate::api::{Api, Fetched};
use crate::link::Link;
use crate::login::Login;
use crate::repeats::Repeats;
use crate::terminal::Terminals;
use crate::view::View;
use crate::{dialogs, pages};

/// The pause between two renderings of a page.
const REFRESH: Duration = Duration::from_secs(1);
/// A costly page pauses four times as long as it took, but at most this long.
const REFRESH_MAX: Duration = Duration::from_secs(5);
/// After this time a page counts as stale. It is still awaited, so that the client can fail over to another server.
const STALE_AFTER: Duration = Duration::from_secs(4);
/// How long a page keeps the user's rights and the custom kinds.
const ACCESS_LIFE: Duration = Duration::from_secs(15);
/// An edit holds an object twice, percent-encoded.
const BODY_BYTES_MAX: usize = 16 << 20;

const SCRIPT: &str = "text/javascript";
const ASSETS: [(&str, &str, &str); 6] = [
    ("/assets/app.js", SCRIPT, include_str!("../assets/app.js")),
    ("/assets/connection.js", SCRIPT, include_str!("../assets/connection.js")),
    ("/assets/morph.js", SCRIPT, include_str!("../assets/morph.js")),
    ("/assets/terminal.js", SCRIPT, include_str!("../assets/terminal.js")),
    ("/assets/style.css", "text/css", include_str!("../assets/style.css")),
    ("/assets/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];
const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(crate) struct App {
    pub(crate) api: Api,
    pub(crate) cluster: String,
    /// The namespace of a link that names none.
    pub(crate) home: Option<String>,
    pub(crate) login: Arc<Login>,
    pub(crate) repeats: Repeats,
    pub(crate) terminals: Terminals,
}

type Shared = State<Arc<App>>;

pub(crate) fn router(app: Arc<App>) -> Router {
    let router = ASSETS.into_iter().fold(Router::new(), |router, (path, media, text)| {
        router.route(path, get(([(CONTENT_TYPE, media)], text)))
    });
    router
        .route("/login", post(login))
        .route("/api/page", post(page))
        .route("/api/action", post(action))
        .route("/api/logs", post(download_logs))
        .route("/api/terminal", post(open_terminal))
        .route("/api/terminal/{id}", post(write_terminal))
        .fallback(get((
            [(CONTENT_TYPE, "text/html; charset=utf-8")],
            include_str!("../assets/index.html"),
        )))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn_with_state(Arc::clone(&app), guard))
        .with_state(app)
}

async fn guard(State(app): Shared, request: Request, next: Next) -> Response {
    let is_api = request.uri().path().starts_with("/api");
    let mut response = if !app.login.is_same_origin(request.headers()) {
        (StatusCode::FORBIDDEN, "The UI answers only at the address that `skiff ui` prints.")
            .into_response()
    } else if is_api && !app.login.has_token(request.headers()) {
        StatusCode::UNAUTHORIZED.into_response()
    } else if is_api && !app.repeats.admit(request.headers()) {
        StatusCode::CONFLICT.into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn login(State(app): Shared, code: String) -> Result<String, StatusCode> {
    app.login.exchange(&code).map(str::to_owned).ok_or(StatusCode::UNAUTHORIZED)
}

/// One JSON message on each line.
fn lines(messages: impl Stream<Item = Value> + Send + 'static) -> Response {
    let body =
        Body::from_stream(messages.map(|message| Ok::<_, Infallible>(format!("{message}\n"))));
    ([(CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

/// Streams what `produce` sends, and ends it when the browser disconnects.
fn produced<F: Future<Output = Option<()>> + Send + 'static>(
    produce: impl FnOnce(tokio::sync::mpsc::Sender<Value>) -> F,
) -> Response {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let producer = stream::once(Box::pin(produce(sender))).filter_map(|_| async { None });
    lines(stream::select(stream::poll_fn(move |context| receiver.poll_recv(context)), producer))
}

/// `known` keeps the user's rights between renderings.
async fn render(app: &App, link: &Link, known: &mut Option<(Instant, Access)>) -> Fetched<Markup> {
    let current = match known.take().filter(|(loaded, _)| loaded.elapsed() < ACCESS_LIFE) {
        Some(current) => current,
        None => (Instant::now(), Box::pin(Access::load(&app.api, link)).await?),
    };
    let (_, access) = known.insert(current);
    let api = &app.api;
    Box::pin(pages::render(View { api, link, access }, &app.cluster)).await
}

/// Sends a page, and then again whenever it has changed. An empty message confirms that it is current.
async fn page(State(app): Shared, target: String) -> Response {
    let mut link = Link::parse(&target);
    if let Some(home) = app.home.as_ref()
        && link.get("ns").is_empty()
    {
        link = link.with("ns", home);
    }
    produced(|browser| async move {
        let mut sent = String::new();
        let mut access = None;
        loop {
            let began = Instant::now();
            let mut rendering = Box::pin(render(&app, &link, &mut access));
            let rendered = loop {
                match tokio::time::timeout(STALE_AFTER, &mut rendering).await {
                    Ok(rendered) => break rendered,
                    Err(_) => {
                        browser.send(json!({"stale": "the cluster does not answer"})).await.ok()?
                    }
                }
            };
            let pause = if rendered.is_ok() {
                (4 * began.elapsed()).clamp(REFRESH, REFRESH_MAX)
            } else {
                REFRESH
            };
            let message = match rendered {
                Ok(page) if page.0 == sent => json!({}),
                Ok(page) => {
                    sent = page.0;
                    json!({"html": sent})
                }
                Err(error) => json!({"stale": Chain(&error).to_string()}),
            };
            browser.send(message).await.ok()?;
            tokio::time::sleep(pause).await;
        }
    })
}

/// Sends each state of a dialog, until its step has ended.
async fn action(State(app): Shared, form: String) -> Response {
    let (sender, receiver) = tokio::sync::watch::channel(Markup::default());
    // A separate task, so that closing the page does not stop a drain or a restore halfway.
    tokio::spawn(async move {
        Box::pin(dialogs::respond(&app.api, &Link::parse(&form), &sender)).await
    });
    lines(stream::unfold(receiver, |mut receiver| async move {
        receiver.changed().await.ok()?;
        let message = json!({"html": receiver.borrow_and_update().0});
        Some((message, receiver))
    }))
}

async fn download_logs(State(app): Shared, target: String) -> Response {
    let link = Link::parse(&target);
    let text = Box::pin(pages::download_logs(&app.api, &link)).await;
    let text = text.unwrap_or_else(|error| format!("cannot read the logs: {}\n", Chain(&error)));
    lines(stream::iter([json!({"file": format!("{}.log", link.get("name")), "text": text})]))
}

async fn open_terminal(State(app): Shared, target: String) -> Response {
    produced(|browser| async move {
        Box::pin(app.terminals.run(&app.api, &Link::parse(&target), &browser)).await
    })
}

async fn write_terminal(State(app): Shared, Path(id): Path<String>, body: String) -> StatusCode {
    app.terminals.write(&id, &body).await.map_or(StatusCode::GONE, |()| StatusCode::NO_CONTENT)
}
