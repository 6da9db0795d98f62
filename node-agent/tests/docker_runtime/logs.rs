//! Tests of container logs that Docker stores in several pieces.

use std::time::Duration;

use skiff_node_agent::runtime::LogOptions;

use crate::rig::Rig;

#[tokio::test]
async fn a_long_line_has_one_time() {
    let rig = Rig::new("long").await;
    let sandbox = rig.sandbox().await;
    let script = "/bin/busybox printf '%040000d\\n' 7; echo short";
    for tty in [false, true] {
        let mut spec = rig.script(&sandbox, if tty { "tty" } else { "plain" }, script);
        spec.tty = tty;
        let id = rig.run(&spec).await;
        rig.ended(&id).await;
        let options = LogOptions { timestamps: true, ..LogOptions::default() };
        let (out, _) =
            tokio::time::timeout(Duration::from_secs(30), rig.log(&id, options)).await.unwrap();
        let mut lines = out.lines();
        let (stamp, long) = lines.next().unwrap().split_once(' ').unwrap();
        assert!(stamp.ends_with('Z'), "{stamp}");
        assert_eq!(long.trim_end().len(), 40_000, "tty: {tty}");
        assert!(lines.next().unwrap().contains("Z short"), "tty: {tty}");
    }
}
