//! What is private stays so: protected sites, clones, passwords, and the names of other projects.

use skiff_tests::developer::HOST;

use super::identity::{BASE, run, with_nodes};

/// `status HOST [FLAG]…` prints the gateway's status for a request.
const STATUS: &str = r#"status() { curl -sm 5 -o ~/body -w '%{http_code}' --connect-to "::$GATEWAY:" "${@:2}" $1 || true; }
    gets() { same "$(status "${@:2}")" $1; }"#;

#[test]
fn a_reader_without_logs_finds_no_password() {
    let services = r#"services:
  crashing:
    <<: *base
    environment: {DB_PASSWORD: planted-1, PLAIN: "${GIVEN}"}
    secrets: [key]
    volumes: [state:/state]
    command: [sh, -c, 'until [ -e /state/crash ]; do sleep 1; done; echo $$DB_PASSWORD $$PLAIN; cat /run/secrets/key; exit 1', --password, planted-3]
  sick:
    <<: *base
    environment: {API_TOKEN: planted-4}
    x-skiff: {host: sick.test, port: 80, auth: "ann:planted-5"}
    healthcheck: {test: [CMD, sh, -c, 'echo $$API_TOKEN $$1; test $$1 = planted-4 -a ! -e /sick', --token, planted-4], interval: 1s, retries: 1}
  migrated:
    <<: *base
    environment: {TOKEN: planted-6}
    labels: {login: "ann:${KEY}"}
    pre_start: [{command: [sh, -c, "echo $$TOKEN; exit ${CODE:-0}"]}]
secrets: {key: {environment: KEY}}
volumes: {state: }"#;
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"export GIVEN=planted-2 KEY=planted-7; skiff compose up
        fails planted-6 env CODE=1 skiff compose up migrated; says planted-6 skiff releases 2
        inside sick 'touch /sick'; inside crashing 'touch /state/crash'
        skiff compose run -e ONCE=planted-8 migrated sh -c 'echo $ONCE $1; sleep 200' --password planted-9 >~/run 2>&1 &
        trap 'kill %1' EXIT
        soon says 'planted-8 planted-9' cat ~/run
        soon says BackOff skiff get events; soon says Unhealthy skiff get events
        shown() { skiff why $1 | grep planted; }; soon shown sick; soon shown crashing

        kinds=namespaces,nodes,events,configmaps,pods,services,endpoints,endpointslices,deployments,replicasets,controllerrevisions
        kinds+=,statefulsets,daemonsets,jobs,cronjobs,ingresses,networkpolicies,persistentvolumeclaims,persistentvolumes,leases,serviceaccounts
        echo "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: all-but-secrets},
            rules: [{apiGroups: ['*'], verbs: [get, list, watch], resources: [$kinds]}]}" | skiff apply -f -
        skiff user add wide >~/wide; skiff create clusterrolebinding wide --clusterrole all-but-secrets --user wide
        skiff user add reader --read-only >~/reader
        for user in wide reader; do
            {
                for kind in ${kinds//,/ }; do KUBECONFIG=~/$user skiff get $kind -A -o yaml || true; done
                for line in status 'status --all -o json' releases 'releases -o json' 'releases 2' 'describe pods' history \
                    {why,'why -o json',logs}' deploy/'{sick,crashing,migrated} 'get secrets -o yaml'; do
                    KUBECONFIG=~/$user skiff $line || true
                done
            } >~/seen 2>&1
            grep -q 'reason: BackOff' ~/seen; grep -q SKIFF_HEALTHCHECK ~/seen
            same "$(grep -e planted- -e cGxhbnRlZC -e BsYW50ZWQt -e wbGFudGVkL ~/seen)" ''
        done"#;
    run(&developer, script);
}

#[test]
fn refusals_name_their_cause_and_what_would_change_it() {
    let services = "services:
  db: {<<: *base, x-skiff: {host: db.test, port: 80, max-body: 1k}}";
    let developer = with_nodes(2, &[BASE, services].concat());
    let script = r#"skiff compose up; soon gets 200 db.test
        head -c 2000 /dev/zero >upload; gets 413 db.test --data-binary @upload; grep '`max-body` in x-skiff' ~/body
        soon says '`max-body` in x-skiff' skiff why db; cat ~/output; skiff status

        mkdir ../crm; sed '/^  db/s/, x-skiff.*/}/' compose.yaml >../crm/compose.yaml; cd ../crm
        fails 'service db in namespace default belongs to project app' skiff compose up; grep -e '-n crm' ~/output
        same "$(skiff get configmaps,secrets,networkpolicies,leases -o name | grep crm)" ''
        says 'has left nothing' skiff undo --yes
        sed -i '/^  db/d' compose.yaml
        echo '  caller: {<<: *base, environment: {DB_URL: "http://db.default:80"}, command: [sh, -c, "timeout 2 wget -qO- $$DB_URL || echo connection to $$DB_URL timed out; sleep 999"]}' >>compose.yaml
        echo '  idle: {<<: *base, environment: {URL: "http://db.default:80${WORD:-}"}, x-skiff: {host: idle.test, port: 80}}' >>compose.yaml
        skiff compose up -n crm; WORD=/a skiff compose up -n crm idle; says 'closed to it' skiff why idle -n crm
        named() { skiff why caller -n crm | tee /dev/stderr | grep -F 'networks: {shared: {external: true}}'; }; soon named
        for project in app crm; do
            cd ../$project; sed -i 's/<<: \*base,/& networks: [default, shared],/' compose.yaml; printf '\nnetworks: {shared: {external: true}}' >>compose.yaml
        done
        skiff compose up -n crm; (cd ../app; skiff compose up)
        soon says app-db-1 skiff compose exec -n crm caller busybox wget -qO- db

        echo a clone is bound by the policies of its original, and does not answer for it
        skiff apply -f - <<END
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: named}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]},
  validations: [{expression: "object.metadata.name != 'bad'", message: a bad name}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: named}, spec: {policyName: named,
  validationActions: [Deny], matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}}}}}
END
        says pr.clone.db.test skiff clone default pr --publish; soon gets 200 pr.clone.db.test
        fails 'a bad name' skiff create configmap bad -n pr; skiff create configmap bad -n crm
        same $(skiff compose exec -n crm caller busybox nslookup -type=a db. 127.0.0.11 | grep -c ^Name) 1"#;
    run(&developer, &format!("{STATUS}\n{script}"));
}

#[test]
fn deploy_keeps_its_allow_and_auth() {
    let developer = with_nodes(1, "");
    let script = r#"rm compose.yaml; skiff deploy --host app.test --auth 'ann:a $ecret' --allow 192.0.2.1,OWN
        closed() { gets 401 app.test; gets 200 app.test -u 'ann:a $ecret'; says 192.0.2.1 skiff get ingress app -o yaml; }
        soon closed; edit 2; skiff deploy; closed; says v2 cat ~/body
        skiff compose down -p app; skiff deploy; soon closed
        skiff deploy --auth ''; soon gets 200 app.test
        skiff deploy --allow 192.0.2.1; soon gets 403 app.test"#;
    let own = developer.world.hosts().address(HOST);
    run(&developer, &format!("{STATUS}\n{}", script.replace("OWN", &own)));
}

mod full {
    use super::*;

    #[test]
    fn allow_and_auth_hold_through_every_command() {
        let services = "services:
  client: *base
  hand: {<<: *base, x-skiff: {host: hand.test, port: 80}}
  office: {<<: *base, environment: [WORD], x-skiff: {host: office.test, port: 80}}
  staff: {<<: *base, x-skiff: {host: staff.test, port: 80}}";
        let developer = with_nodes(2, &[BASE, services].concat());
        let own = developer.world.hosts().address(HOST);
        let script = r#"echo 'services: {office: {x-skiff: {allow: "${OFFICE}"}}, staff: {x-skiff: {auth: "ann:${PASSWORD}"}}}' >closed.yaml
        up='skiff compose -f compose.yaml -f closed.yaml up'
        skiff compose up; soon gets 200 staff.test
        echo secret >~/password; skiff backup schedule main --to node/n0 --suspend --password-file ~/password; skiff backup now
        fails 'USER:PASSWORD' env OFFICE=192.0.2.1 $up
        fails 'is not an address' env PASSWORD=x $up
        export OFFICE=192.0.2.0/24 PASSWORD=first; $up
        skiff annotate ingress hand gateway.skiff.io/allowlist-source-range=192.0.2.1
        closed() { gets 403 hand.test; gets 403 office.test; gets 401 staff.test; gets 200 staff.test -u ann:$PASSWORD; }
        soon closed; gets 403 office.test; grep '`allow` in x-skiff' ~/body
        while :; do for site in hand office staff; do echo $site $(curl -sm 2 -o /dev/null -w '%{http_code}' -H "Host: $site.test" $GATEWAY); done; sleep 0.05; done >~/visits 2>&1 &
        trap 'kill %1' EXIT
        fails '--open-host office.test' skiff compose up --force
        PASSWORD=second; WORD=2 $up; soon closed
        says "ingress/staff keeps today's" skiff rollback 1 --dry-run
        for command in 'skiff rollback 1 --yes' "skiff compose down; $up" "skiff compose down hand office staff; $up client; skiff rollback 1 --yes" \
            'skiff backup restore project/app --restart-pods' 'skiff compose down; skiff backup restore namespace/default --overwrite'; do
            echo "$command"; eval "$command"; soon closed
        done
        $up; says 'secret staff-auth unchanged' $up
        echo '{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: nginx}, spec: {controller: k8s.io/nginx}}' | skiff apply -f -
        skiff patch ingress staff --type json -p '[{"op": "remove", "path": "/spec/ingressClassName"}]'; sleep 1; closed

        for source in '' '--at 1s'; do
            says 'ask for the login' skiff clone default pr $source
            staff=$(grep -o 'pr-[0-9a-f]*.clone.staff.test' ~/output) login=$(grep -o 'clone:[0-9a-f]*' ~/output)
            private() { gets 200 $staff -u $login; gets 401 $staff -u ann:$PASSWORD; gets 403 ${staff/staff/office}; gets 404 pr.clone.staff.test; }
            soon private; says http://$staff $up -n pr; private
            skiff delete namespace pr
        done
        [ $(wc -l <~/visits) -gt 100 ]; same "$(grep ' 200' ~/visits)" ''
        OFFICE=OWN $up; soon gets 200 office.test
        skiff compose up --open-host office.test,staff.test; soon gets 200 staff.test; gets 403 hand.test"#;
        run(&developer, &format!("{STATUS}\n{}", script.replace("OWN", &own)));
    }
}
