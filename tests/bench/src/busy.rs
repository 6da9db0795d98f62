//! Measures a site's response time beside two busy processes of the host, under Skiff and under Docker Compose in turns.

use skiff_tests::clients::installed;
use skiff_tests::developer::Developer;

use crate::report::{Row, ratios};

/// The site computes for a few milliseconds for each request.
const SITE: &str = r#"mkdir cgi-bin
    printf '%s\n' '#!/busybox sh' 'i=0; while [ $i -lt 5000 ]; do i=$((i + 1)); done' 'echo; echo done' >cgi-bin/work
    chmod +x cgi-bin/work; echo 'COPY cgi-bin /cgi-bin' >>Dockerfile
    echo 'services: {web: {build: ., restart: always, ports: ["3000:3000"]}}' >compose.yaml"#;

/// Each busy process has a session of its own, and so weighs as much as a service of the system.
const ROUND: &str = r#"for _ in 1 2; do setsid timeout 600 sh -c 'while :; do :; done' & busy="$busy $!"; done
    trap 'kill $busy' EXIT
    for host in $GATEWAY 127.0.0.1; do
        for _ in $(seq 41); do curl -fsS -o /dev/null -w '%{time_total}\n' $host:3000/cgi-bin/work; done | sort -n | sed -n 21p
    done"#;

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..1);
    let compose = installed("docker-compose/bin/docker-compose");
    developer.ok(&format!("{SITE}\nskiff compose up; {} up --detach --wait", compose.display()));
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let medians = developer.shell(ROUND).ok();
        let mut milliseconds =
            medians.lines().map(|line| line.parse::<f64>().expect("seconds") * 1000.0);
        ours.extend(milliseconds.next());
        theirs.extend(milliseconds.next());
    }
    vec![
        Row::new("median under Docker Compose", "ms", &theirs),
        Row::new("median under Skiff", "ms", &ours),
        Row::new("ratio", "×", &ratios(&ours, &theirs)).at_most(1.5),
    ]
}
