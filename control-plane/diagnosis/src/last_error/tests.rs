//! The output of real programs, shortened.

use super::Messages;

/// The name, the output, and words of the first and the second quotation.
const CASES: [(&str, &str, &[&str]); 17] = [
    (
        "gunicorn",
        "[1] [7] [ERROR] Exception in worker process\nTraceback (most recent call last):\n  File \"/a.py\", line 1\n    import stripe\n\
      ModuleNotFoundError: No module named 'stripe'\n[1] [7] [INFO] Worker exiting (pid: 7)\n[1] [1] [ERROR] Worker (pid:7) exited with code 3\n\
      Traceback (most recent call last):\n  File \"/arbiter.py\", line 5\n    raise HaltServer(reason)\n\
      gunicorn.errors.HaltServer: <HaltServer 'Worker failed to boot.' 3>\n",
        &["ModuleNotFoundError: No module named 'stripe'"],
    ),
    (
        "Django between requests",
        "Internal Server Error: /\nTraceback (most recent call last):\n  File \"/a.py\", line 1\n    x()\ndjango.core.exceptions.DisallowedHost: Invalid HTTP_HOST\n\
      10.0.0.1 - - [04/Jan] \"GET /error.php HTTP/1.1\" 404 0\n",
        &["DisallowedHost", "Internal Server Error"],
    ),
    (
        "Node",
        "node:internal/modules/cjs/loader:1\n  throw err;\n  ^\n\nError: Cannot find module 'pg'\nRequire stack:\n- /app/a.js\n    at Module._load (x)\n\nNode.js v18.19.0\n",
        &["Cannot find module 'pg' | Require stack: | - /app/a.js"],
    ),
    (
        "Java",
        "Exception in thread \"main\" java.lang.IllegalStateException: no pool\n\tat A.main(A.java:1)\nCaused by: java.net.UnknownHostException: db\n\tat B.c(B.java:2)\n\t... 1 more\n",
        &["UnknownHostException: db", "no pool"],
    ),
    (
        "Go",
        "panic: assignment to entry in nil map\n\ngoroutine 1 [running]:\nmain.main()\n\t/a.go:7 +0x2e\nexit status 2\n",
        &["panic: assignment to entry in nil map"],
    ),
    (
        "Ruby",
        "/app/a.rb:3:in `fetch': key not found: \"PORT\" (KeyError)\n\tfrom /app/a.rb:3:in `<main>'\n",
        &["key not found"],
    ),
    (
        "PostgreSQL",
        "2027-01-04 UTC [1] FATAL:  database files are incompatible with server\n2027-01-04 UTC [1] DETAIL:  The data directory was initialized by version 14\n",
        &["incompatible with server | DETAIL:  The data directory"],
    ),
    (
        "MariaDB",
        "2027 0 [ERROR] InnoDB: Cannot open datafile './ibdata1'\n2027 0 [Note] InnoDB: Starting shutdown...\n2027 0 [ERROR] Unknown/unsupported storage engine: InnoDB\n2027 0 [ERROR] Aborting\n",
        &["storage engine", "Cannot open datafile"],
    ),
    (
        "pino",
        "{\"level\":50,\"time\":1,\"err\":{\"message\":\"no table\"},\"msg\":\"query failed\"}\n{\"level\":30,\"msg\":\"error page sent\"}\n",
        &["query failed err=no table"],
    ),
    (
        "logfmt in colour",
        "time=1 level=\x1b[31merror\x1b[0m msg=\"no queue\"\ntime=2 level=info msg=\"retry failed jobs\"\n",
        &["level=error msg=\"no queue\""],
    ),
    (
        "a warning before an error",
        "WARNING: cannot load plugin\nsh: DB: parameter not set\n",
        &["parameter not set", "WARNING"],
    ),
    (
        "Go's server",
        "2027/01/04 http: panic serving 10.0.0.1: nil pointer\ngoroutine 4 [running]:\npanic({0x73af00})\n\t/runtime/panic.go:890 +0x262\n",
        &["nil pointer"],
    ),
    (
        "Sidekiq",
        "nc: connection refused\nINFO a\nINFO b\nINFO c\nINFO d\nWARN: NOAUTH Authentication required.\n/gems/redis/client.rb:1:in `call'\n/bin/sidekiq:31:in `<top (required)>'\n",
        &["NOAUTH"],
    ),
    (
        "Pydantic",
        "pydantic.ValidationError: 1 validation error\napi_key\n  field required\n",
        &["api_key | field required"],
    ),
    (
        "Rust",
        "thread 'main' (7) panicked at src/main.rs:9:41:\ncalled `Result::unwrap()` on an `Err` value: NotPresent\nstack backtrace:\n   0: rust_begin_unwind\n\
      note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.\n",
        &["src/main.rs:9:41: | called `Result::unwrap()` on an `Err` value: NotPresent"],
    ),
    (
        "Node's heap",
        "FATAL ERROR: Reached heap limit Allocation failed - JavaScript heap out of memory\n 1: 0x7f1 node::Abort() [libnode.so]\n22: 0x55f935350031 _start [node]\n",
        &["heap out of memory"],
    ),
    ("no error", "INFO 0 errors\nListening on 8080\n", &[]),
];

#[test]
fn the_last_error_is_quoted() {
    for (name, log, expected) in CASES {
        let quote = Messages::read(log).quote();
        let has_all = quote.iter().zip(expected).all(|(line, words)| line.contains(words));
        assert!(has_all && quote.len() == expected.len(), "{name}: {quote:?}");
    }
}

#[test]
fn an_error_that_the_working_version_prints_too_is_passed_over() {
    let working = Messages::read("1 ERROR telemetry is down\n");
    let failing = Messages::read("2 ERROR no column price\n3 ERROR telemetry is down\n");
    assert_eq!(failing.without(&working).quote(), ["2 ERROR no column price"]);
    assert!(working.clone().without(&working).has_error());
}

#[test]
fn a_job_that_keeps_failing_is_an_error_and_a_logged_statement_is_none() {
    for (line, expected) in [
        ("pid=1 WARN: NameError: uninitialized constant InvoiceJob\n", true),
        ("UTC [1] LOG:  statement: DROP TABLE failed_probe\n", false),
    ] {
        let repeated = Messages::read(&line.repeat(2)).persistent();
        assert_eq!(repeated.has_error(), expected, "{line}");
    }
}

#[test]
fn a_quotation_loses_its_time_and_nothing_else() {
    for (line, expected) in [
        ("[2027-01-04 10:00:01 +0000] [7] [CRITICAL] WORKER TIMEOUT", "[CRITICAL] WORKER TIMEOUT"),
        ("2027-01-04 10:00:01.123 UTC [61] ERROR:  no table", "ERROR:  no table"),
        ("1:M 04 Jan 2027 10:00:01.5 # Failed to save", "Failed to save"),
        ("time=2027-01-04T10:00:01Z level=error msg=no", "level=error msg=no"),
        ("ValueError: bad time 10:00:61", "ValueError: bad time 10:00:61"),
        ("Bad time 10:00:01 is invalid", "Bad time 10:00:01 is invalid"),
    ] {
        assert_eq!(Messages::read(line).quote(), [expected]);
    }
}
