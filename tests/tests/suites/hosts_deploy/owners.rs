//! A deployment takes neither the host name nor the port of another, and a clone stays apart from its original.

use super::releases::{released, run};

/// `soon TEXT COMMAND…`: the command comes to print the text.
const SOON: &str = r#"soon() { for _ in $(seq 240); do "${@:2}" 2>&1 | grep -q -- "$1" && return; sleep 0.5; done; says "$@"; }"#;

#[test]
fn a_host_name_belongs_to_its_namespace_also_after_down() {
    let developer = released(1);
    let script = "skiff clone default pr --publish
        version v2; says 'served at http://pr.clone.app.test' skiff compose up --build -n pr
        says v2-a get pr.clone.app.test; serves v1-a
        skiff compose down
        transfer='skiff gateway transfer app.test staging'
        exits 1 \"$transfer\" skiff compose up --build -n staging; cat ~/output
        says 'No resources' skiff get deploy,ingress,pvc -n staging
        fails 404 get app.test
        $transfer; skiff gateway hosts; skiff compose up --build -n staging; serves v2-a";
    run(&developer, script);
}

mod full {
    use super::*;

    #[test]
    fn a_guest_adds_paths_and_a_former_owner_serves_nothing() {
        let developer = released(1);
        let script = r#"edit 7; skiff deploy --name blog -n blog --host blog.test
            route() { skiff apply -n blog -f - <<END
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: guest}, spec: {rules: [{host: app.test, http: {paths: [
  {path: $1, pathType: Prefix, backend: {service: {name: blog-http, port: {name: http}}}}]}}]}}
END
            }
            exits 1 'skiff gateway share app.test blog' route /index.html
            exits 1 'has no owner' skiff gateway share free.test blog
            exits 1 'not found' skiff gateway transfer app.test nowhere
            fails 'must be a host name' skiff gateway transfer https://app.test blog
            skiff gateway share APP.test blog; route /index.html; soon v7 get app.test/index.html
            route /; skiff compose down; skiff compose up; serves v1-a
            soon 'takes precedence' skiff why ingress/guest -n blog

            echo password >~/password
            skiff backup schedule main --to node/n0 --max-pause 2m --suspend --password-file ~/password
            skiff backup now
            skiff gateway share app.test blog --remove
            soon 'belongs to another namespace' skiff why ingress/guest -n blog
            says 'belongs to another namespace' skiff gateway routes
            skiff gateway transfer app.test blog; soon v7 get app.test
            exits 1 'again to reverse it' skiff undo --yes
            exits 1 'skiff gateway transfer app.test default' skiff compose up
            skiff backup restore namespace/default; says v7 get app.test
            skiff delete namespace blog; soon v1-a get app.test"#;
        run(&developer, &format!("{SOON}; {script}"));
    }

    #[test]
    fn a_port_that_is_taken_is_refused_with_its_holder() {
        let developer = released(1);
        let script = r#"publish() { echo "services: {other: {build: ., ports: ['$1:3000']}}" >other.yaml; }
            up='skiff compose up -p other -f other.yaml --build -n other'
            skiff expose deploy/web --name balanced --type LoadBalancer --port 8081 --target-port 3000
            soon v1-a get "$GATEWAY:8081"
            node_port=$(skiff get service balanced -o 'jsonpath={.spec.ports[0].nodePort}')
            edit 2
            publish 80; exits 1 "Skiff's gateway has port 80 on n0" $up; cat ~/output
            fails "Skiff's gateway has port 80" $up --dry-run
            publish 6443; exits 1 "Skiff's API has port 6443" $up
            for port in 8081 "$node_port"; do
              publish "$port"; exits 1 "a Service of another namespace has port $port" $up
              says v1-a get "$GATEWAY:$port"
            done
            says 'No resources' skiff get deploy -n other
            publish 30001; $up; says v2 get "$GATEWAY:30001"
            exits 1 'a Deployment of another namespace has port 30001' ${up% *} third
            fails 'already allocated' skiff patch service balanced -p '{"spec":{"ports":[{"port":8081,"nodePort":30001}]}}'
            skiff expose deploy/web --name late --type LoadBalancer --port 30001 --target-port 3000
            soon 'used by a pod as its host port' skiff describe service late
            edit 3; $up; says v3 get "$GATEWAY:30001"

            skiff clone other copy; says 'a clone publishes no ports' ${up% *} copy
            echo 'services: {other: {build: ., volumes: [/srv/data:/data]}}' >other.yaml
            exits 1 'could change what the original uses' ${up% *} copy"#;
        run(&developer, &format!("{SOON}; {script}"));
    }

    #[test]
    fn a_removed_user_has_no_rights_in_a_clone() {
        let developer = released(1);
        let script = r#"bind() { skiff apply -f - <<END
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: $1},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}, subjects: [{kind: User, name: $1}]}
END
            }
            users() { echo "[$(skiff get rolebindings -n "$1" -o 'jsonpath={.items[*].subjects[*].name}' | xargs)]"; }
            echo password >~/password
            skiff backup schedule main --to node/n0 --max-pause 2m --suspend --password-file ~/password
            bind bob; skiff backup now; skiff delete rolebinding bob; bind ann
            skiff clone default monday --at 0s; says '[ann]' users monday
            skiff backup restore namespace/default --as copy; says '[ann]' users copy
            skiff delete rolebinding ann; soon '\[\]' users monday
            says 'without bob' skiff backup restore namespace/default; says '[]' users default
            says 'gives bob the rights' skiff backup restore namespace/default --accept former-rights"#;
        run(&developer, &format!("{SOON}; {script}"));
    }
}
