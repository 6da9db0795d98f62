use super::*;
use crate::runtime::PodRef;

fn agent(node: &str) -> AgentId {
    AgentId { instance: "skiff-a1".into(), node: node.into() }
}

/// One container for each pod name and attempt.
fn wanted(runs: &[(&str, u32)]) -> Wanted {
    let runs = runs.iter().map(|&(name, attempt)| {
        let pod = PodRef { namespace: "shop".into(), name: name.into(), uid: "u".into() };
        let (id, name) = (format!("{name}{attempt}"), "main".into());
        let log = PathBuf::from(format!("/docker/{id}"));
        (ContainerId(id.into()), (Container { pod, name, attempt }, log))
    });
    runs.collect()
}

/// The links below a directory, relative to it.
fn links_below(dir: &Path) -> Vec<String> {
    let pods = entries(&dir.join("pods")).flat_map(|pod| entries(&pod));
    let names = entries(&dir.join("containers"))
        .chain(pods.flat_map(|path| entries(&path)))
        .map(|path| path.strip_prefix(dir).unwrap().display().to_string());
    names.into_iter().collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn an_agent_changes_only_its_own_links() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] =
        ["n1", "n2"].map(|node| Links { dir: dir.path().to_owned(), agent: agent(node) });
    let of_kubelet = dir.path().join("pods/k_k_k/c/0.log");
    link("/elsewhere".as_ref(), &of_kubelet).unwrap();
    link(&of_kubelet, &dir.path().join("containers/k.log")).unwrap();
    first.sync(&wanted(&[("a", 0), ("a", 1), ("b", 0)])).unwrap();
    second.sync(&wanted(&[("c", 0)])).unwrap();
    first.sync(&wanted(&[("a", 1)])).unwrap();
    let expected = [
        "containers/a_shop_main-a1.log",
        "containers/c_shop_main-c0.log",
        "containers/k.log",
        "pods/k_k_k/c/0.log",
        "pods/shop_a_u/main/1.log",
        "pods/shop_c_u/main/0.log",
    ];
    assert_eq!(links_below(dir.path()), expected);
    first.remove_all().unwrap();
    second.remove_all().unwrap();
    assert_eq!(links_below(dir.path()), expected[2..4]);
    assert_eq!(entries(&dir.path().join("pods")).count(), 1);
}

#[test]
fn links_move_with_the_setting() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new, last_used] = ["old", "new", LAST_USED].map(|name| dir.path().join(name));
    let cases = [(Some(&old), [2, 0]), (Some(&new), [0, 2]), (None, [0, 0])];
    for (setting, expected) in cases {
        let wanted = wanted(&[("a", 0)]);
        move_and_sync(setting.cloned(), &agent("n1"), &last_used, &wanted).unwrap();
        let counts = [&old, &new].map(|dir| links_below(dir).len());
        assert_eq!(counts, expected, "{setting:?}");
    }
}
