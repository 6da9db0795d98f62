//! Scheduler tests for pod affinity, anti-affinity and topology spread.

use super::*;

const NODES: &str = "n1 z=a h=1, n2 z=a h=2, n3 z=b h=3";

const PLACEMENTS: &str = "
affinity draws                   | a near=x:z, x app=x on=n3                                | a→n3 x→n3
it waits for a later pod         | a near=x:z, x app=x z=b                                  | a→n3 x→n3
the first of its kind may start  | a app=w near=w:h, b app=w near=w:h                       | a→n1 b→n1
anti-affinity leaves one a zone  | a app=w far=w:z, b app=w far=w:z, c app=w far=w:z        | a→n1 b→n3 c→?
it is symmetric                  | a app=w, x far=w:z on=n1                                 | a→n3 x→n1
a selected label makes a class   | a app=v index=0, b app=w index=1, x far=w:z on=n1        | a→n2 b→n3 x→n1
a preference draws               | a likes=x:h, x app=x on=n2                               | a→n2 x→n2
another pod's preference draws   | a app=w, x likes=w:h on=n2                               | a→n2 x→n2
an aversion gives way            | a app=w shuns=w:z, b app=w shuns=w:z, c app=w shuns=w:z  | a→n1 b→n3 c→n2
a spread alternates              | a app=w spread=w:z, b app=w spread=w:z                   | a→n1 b→n3
a preferred one does, too        | a app=w even=w:z, b app=w even=w:z                       | a→n1 b→n3
a full zone stops a spread       | a app=w on=n1, b app=w cpu=1 spread=w:z, x cpu=4 on=n3   | a→n1 b→? x→n3
but no preferred one             | a app=w on=n1, b app=w cpu=1 even=w:z, x cpu=4 on=n3     | a→n1 b→n2 x→n3
";

#[test]
fn pods_are_placed_by_their_affinity_terms() {
    for [name, pods, expected] in world::rows(PLACEMENTS) {
        assert_eq!(World::new(NODES, pods).settle(), expected, "{name}");
    }
}

#[test]
fn one_pass_comes_back_to_a_node_when_the_others_have_caught_up() {
    let pods = ["a", "b", "c", "d"].map(|name| format!("{name} app=w spread=w:h prefers=h:1"));
    let mut state = state("n1 h=1, n2 h=2", &pods.join(","));
    assert_eq!(placed(&mut state), "a→n1 b→n2 c→n1 d→n2");
}

#[test]
fn each_node_names_the_term_that_it_breaks() {
    let nodes = "n1 z=a, n2 z=b, n3 z=c, n4 z=d, n5";
    let pods = "a app=w spread=w:z near=x:z far=y:z, b app=w on=n1, c app=x on=n3, d app=y on=n3, \
        e app=x far=w:z on=n4";
    let world = World::new(nodes, pods);
    let verdicts = explain(&world.state, world.get(Kind::Pod, "a")).unwrap();
    let reasons: Vec<_> = verdicts.into_iter().flat_map(|verdict| verdict.unfit).collect();
    assert_eq!(
        format!("{reasons:?}"),
        "[Spread, PodAffinity, PodAntiAffinity, OthersAntiAffinity, SpreadLabel]"
    );
}
