//! Tests of what is reported after a series of requests.

use http::Method;

use super::*;

fn ingress() -> IngressRef {
    IngressRef { namespace: "d".into(), name: "i".into(), uid: "u".into() }
}

fn subject(ingress: &IngressRef, now: Instant) -> Subject<'_> {
    Subject { ingress, service: "s", now, wall_clock: SystemTime::now() }
}

fn get(path: &str) -> Target<'_> {
    Target { method: &Method::GET, path }
}

fn answered(status: u16, began: Instant, seconds: u64) -> Request {
    Request {
        status: Some(status),
        fault: (status >= 400).then_some(RouteFault::Status(status)),
        endpoint: Some([127, 0, 0, 1].into()),
        began,
        ended: began + Duration::from_secs(seconds),
        is_timed: true,
    }
}

#[test]
fn the_latest_requests_are_summed_up() {
    // A dot is a success at the endpoint `a`, a comma one elsewhere, `4` a 400, a letter a failure at that endpoint,
    // and `|` a reset after all requests have begun.
    // Expected are the requests, the failures, the successes since, and whether only one endpoint is at fault.
    let cases = [
        ("healthy", "...".to_owned(), None),
        ("one endpoint", ",,a,a,".to_owned(), Some((6, 2, 1, true))),
        ("no other is tried", "..a.a.".to_owned(), Some((6, 2, 1, false))),
        ("two endpoints", ",ab".to_owned(), Some((3, 2, 0, false))),
        ("rare", ".".repeat(99) + "a", Some((32, 1, 0, false))),
        ("down", "a".repeat(99), Some((32, 32, 0, false))),
        ("recovering", format!("ab{}", ".".repeat(31)), Some((32, 1, 31, true))),
        ("recovered", format!("a{}", ".".repeat(32)), None),
        ("all rejected", "4".repeat(9), Some((9, 9, 0, false))),
        ("a scanner", format!("....{}", "4".repeat(28)), None),
        ("a failure among rejections", ".44a".to_owned(), Some((4, 1, 0, false))),
        ("changed", "a|a".to_owned(), None),
    ];
    for (name, steps, expected) in cases {
        let outcomes = Outcomes::default();
        let began = Instant::now();
        for step in steps.bytes() {
            let (status, host) = match step {
                b'|' => {
                    outcomes.reset(began + Duration::from_secs(1));
                    continue;
                }
                b'.' => (200, b'a'),
                b',' => (200, b'z'),
                b'4' => (400, b'a'),
                host => (502, host),
            };
            let endpoint = Some([127, 0, 0, host].into());
            outcomes.add(get("/"), Request { endpoint, ..answered(status, began, 0) });
        }
        let found = outcomes.failures(subject(&ingress(), began + 30 * EXPIRY));
        let found = found.map(|of| (of.requests, of.failures, of.successes_since, of.others_work));
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn a_page_is_reported_until_its_own_requests_succeed() {
    let outcomes = Outcomes::default();
    let began = Instant::now();
    let troubles = |now| {
        let all = outcomes.requests(subject(&ingress(), now)).unwrap_or_default().troubles;
        all.into_iter().map(|of| (of.path.unwrap(), of.failures, of.last)).collect::<Vec<_>>()
    };
    for id in 0..3 {
        outcomes.add(get(&format!("/orders/{id}/pay")), answered(500, began, 0));
        outcomes.add(get("/report"), answered(200, began, 4));
        outcomes.add(get("/upload"), Request { is_timed: false, ..answered(200, began, 9) });
        outcomes.add(get("/wp-admin"), answered(404, began, 0));
    }
    outcomes.reset(began);
    (0..100).for_each(|_| outcomes.add(get("/"), answered(200, began, 0)));
    let slow = ("GET /report".to_owned(), 3, RouteFault::Slow);
    let failing = ("GET /orders/*/pay".to_owned(), 3, RouteFault::Status(500));
    assert_eq!(troubles(began), [slow.clone(), failing]);
    (0..WINDOW).for_each(|_| outcomes.add(get("/orders/9/pay"), answered(200, began, 0)));
    assert_eq!(troubles(began), [slow]);
    assert_eq!(troubles(began + 2 * EXPIRY), []);
}

#[test]
fn scanners_do_not_displace_a_page_that_keeps_failing() {
    let outcomes = Outcomes::default();
    let began = Instant::now();
    (0..2).for_each(|_| outcomes.add(get("/checkout"), answered(500, began, 0)));
    for length in 1..20 {
        outcomes.add(get(&"a".repeat(length)), answered(500, began, 0));
    }
    let all = outcomes.requests(subject(&ingress(), began)).unwrap().troubles;
    assert_eq!(all.len(), PAGES_MAX);
    assert!(all.iter().any(|of| of.path.as_deref() == Some("GET /checkout")));
}

#[test]
fn a_pattern_has_no_id_token_or_markup() {
    for (path, expected) in [
        ("/", "GET /"),
        ("/api/v2/users/17", "GET /api/v2/users"),
        ("/reset/AbCdEfGh/", "GET /reset/*"),
        ("/%3Cb%3E/@channel", "GET /*/*"),
        ("/posts/a-rather-long-title-of-a-post", "GET /posts/*"),
    ] {
        assert_eq!(Page::of(get(path)).to_string(), expected);
    }
}
