//! Tests of forwarding small writes to the leader. Each write gets a response, or is known to have had no effect, or is
//! reported as having an unknown outcome.

use futures_util::future::join_all;
use http::{Method, StatusCode};

use super::*;

const WRITE: &str = "/api/v1/namespaces/a/configmaps";
const NEVER: &str = "/api/v1/namespaces/never/configmaps";

fn write(path: &str, body: impl Into<Bytes>) -> Request<Bytes> {
    let mut request = request(path);
    *request.body_mut() = body.into();
    request
}

/// A router that echoes each request's method, user and body. One route never responds and notifies `arrived` when a
/// request reaches it.
fn router(arrived: &Arc<tokio::sync::Notify>) -> Router {
    let stuck = arrived.clone();
    let echo = |Extension(who): Extension<Identity>,
                forwarded: Option<Extension<Forwarded>>,
                method: Method,
                body: String| async move {
        let text = format!("{method} {} {} {body}", who.user, forwarded.is_some());
        (StatusCode::CREATED, [("warning", "299 - \"a\"")], text)
    };
    let never = move || async move {
        stuck.notify_one();
        std::future::pending::<()>().await;
    };
    Router::new().route(WRITE, post(echo).patch(echo)).route(NEVER, post(never))
}

async fn text_of(response: Response) -> String {
    let body = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

fn has_stream(half: &Half) -> bool {
    let link = lock(&half.peers.0.links).get(&2).cloned();
    link.is_some_and(|link| link.forwarding.is_open())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_writes_at_once_are_each_answered() {
    let (first, second) = two(router(&Arc::default())).await;
    until_received(&first, &second, 1).await;
    let asked = (0..500).map(|number| {
        let len = if number % 50 == 0 { 70_000 } else { number };
        let body = format!("{number}:{}", "x".repeat(len));
        let sent = first.peers.forward(2, write(WRITE, body.clone()));
        async move { (sent.await.unwrap(), body) }
    });
    for (response, body) in join_all(asked).await {
        assert_eq!(response.status(), StatusCode::CREATED);
        assert_eq!(response.headers()["warning"], "299 - \"a\"");
        assert_eq!(text_of(response).await, format!("POST eve true {body}"));
    }
    assert!(has_stream(&first));
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_headers_bypass_the_shared_stream() {
    let (first, second) = two(router(&Arc::default())).await;
    until_received(&first, &second, 1).await;
    let mut request = write(WRITE, "body");
    let long = "x".repeat(140 << 10);
    request.headers_mut().insert("x-long", long.parse().unwrap());
    let response = first.peers.forward(2, request).await.unwrap();
    assert_eq!(text_of(response).await, "POST eve true body");
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_on_a_broken_stream_are_lost_and_the_next_stream_works() {
    let arrived = Arc::new(tokio::sync::Notify::new());
    let (first, second) = two(router(&arrived)).await;
    until_received(&first, &second, 1).await;
    let target = second.gate.target();
    let cut = async {
        arrived.notified().await;
        second.gate.shut();
    };
    let (lost, ()) = tokio::join!(first.peers.forward(2, write(NEVER, "")), cut);
    assert!(matches!(lost, Err(ForwardError::Lost { member: 2, .. })));
    let unsent = first.peers.forward(2, write(WRITE, "")).await;
    let unreachable = matches!(unsent, Err(ForwardError::Unreachable { member: 2, .. }));
    assert!(unreachable, "{unsent:?}");
    second.gate.open(target);
    until_answered(&first).await;
    first.end().await;
    second.end().await;
}

/// Waits until a write forwarded to server 2 succeeds.
async fn until_answered(half: &Half) {
    let mut looks = tokio::time::interval(Duration::from_millis(20));
    let ask = async {
        while half.peers.forward(2, write(WRITE, "")).await.is_err() {
            looks.tick().await;
        }
    };
    let asked = tokio::time::timeout(Duration::from_secs(30), ask).await;
    assert!(asked.is_ok(), "no answer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_nobody_waits_for_is_forgotten() {
    let arrived = Arc::new(tokio::sync::Notify::new());
    let (first, second) = two(router(&arrived)).await;
    until_received(&first, &second, 1).await;
    let asked = first.peers.forward(2, write(NEVER, ""));
    tokio::select! {
        _ = asked => panic!("it never answers"),
        () = arrived.notified() => {}
    }
    let link = lock(&first.peers.0.links).get(&2).cloned().unwrap();
    assert_eq!(link.forwarding.waiting(), 0);
    until_answered(&first).await;
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_stops_answers_what_it_took() {
    let arrived = Arc::new(tokio::sync::Notify::new());
    let (told, slow) = (arrived.clone(), Arc::new(tokio::sync::Notify::new()));
    let done = slow.clone();
    let router = router(&Arc::default()).route(
        "/api/v1/namespaces/slow/configmaps",
        post(move || async move {
            told.notify_one();
            done.notified().await;
            "done"
        }),
    );
    let (first, second) = two(router).await;
    until_received(&first, &second, 1).await;
    let asked = first.peers.forward(2, write("/api/v1/namespaces/slow/configmaps", ""));
    let late = async {
        arrived.notified().await;
        second.peers.0.stop.cancel();
        let late = first.peers.forward(2, write(WRITE, ""));
        let (late, ()) = tokio::join!(late, async { slow.notify_one() });
        late
    };
    let (answered, late) = tokio::join!(asked, late);
    assert_eq!(text_of(answered.unwrap()).await, "done");
    let lost = matches!(late, Err(ForwardError::Lost { .. }));
    assert!(!lost, "{late:?}");
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_server_s_writes_have_no_effect() {
    let (first, second) = two(router(&Arc::default())).await;
    lock(&second.fake.status).leader = Some(2);
    until_received(&first, &second, 1).await;
    until_answered(&first).await;
    second.listed.send_replace(list(&[(2, &second)]));
    until("the end of the lane", || !has_stream(&first)).await;
    let refused = first.peers.forward(2, write(WRITE, "")).await;
    let unreachable = matches!(refused, Err(ForwardError::Unreachable { member: 2, .. }));
    assert!(unreachable, "{refused:?}");
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_was_not_answered_when_its_server_stopped_is_lost() {
    let arrived = Arc::new(tokio::sync::Notify::new());
    let (first, second) = two(router(&arrived)).await;
    until_received(&first, &second, 1).await;
    let stop = async {
        arrived.notified().await;
        second.peers.stop().await;
    };
    let (lost, ()) = tokio::join!(first.peers.forward(2, write(NEVER, "")), stop);
    let is_lost = matches!(lost, Err(ForwardError::Lost { member: 2, .. }));
    assert!(is_lost, "{lost:?}");
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_handler_failed_is_never_reported_as_having_no_effect() {
    let arrived = Arc::new(tokio::sync::Notify::new());
    let told = arrived.clone();
    let router = Router::new().route(
        WRITE,
        post(move || {
            told.notify_one();
            std::future::poll_fn(|_| -> std::task::Poll<()> {
                panic!("as a fault in the program would")
            })
        }),
    );
    let (first, second) = two(router).await;
    until_received(&first, &second, 1).await;
    let stop = async {
        arrived.notified().await;
        second.peers.stop().await;
    };
    let (lost, ()) = tokio::join!(first.peers.forward(2, write(WRITE, "")), stop);
    let is_lost = matches!(lost, Err(ForwardError::Lost { member: 2, .. }));
    assert!(is_lost, "{lost:?}");
    first.end().await;
    second.end().await;
}
