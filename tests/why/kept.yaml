# Failures and healthy but unusual set-ups, in the format of cases.yaml. Each is adapted from the situation in its
# `source`. Each `truth` is model-labelled, and was written before the case first ran.
# This third was kept from the author of the rules, and scored once. It now guards against regressions.
service-link:
  source: https://github.com/kubernetes/kubernetes/issues/16906
  truth: The Service registry injects REGISTRY_PORT=tcp://..., which the program reads as its own port setting.
  objects: [{apiVersion: v1, kind: Service, metadata: {name: registry}, spec: {selector: {app: app}, ports: [{port: 8080}]}}]
  replicas: 0
  steps: [{wait: 3}, scale deploy/app --replicas 1]
  script: 'p=${REGISTRY_PORT:-8080}; [ "$p" -gt 0 ] 2>/dev/null || { echo "Error: ''$p'' is not a valid port number."; exit 1; }; HTTPD'
  expect: perhaps BadVariable Deployment/app POD.enableServiceLinks
variable-shadowed:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/env_variable_shadowing.py
  truth: The second envFrom source, legacy, overrides the correct CART_HOST of the first with a name that does not exist.
  configMaps: {settings: {CART_HOST: cart}, legacy: {CART_HOST: basket-v1, THEME: dark}}
  workloads: {cart: {service: {}}}
  container: {envFrom: [{configMapRef: {name: settings}}, {configMapRef: {name: legacy}}]}
  script: wget -qO- http://$CART_HOST/hostname && HTTPD
  expect: NotFound ConfigMap/legacy data.CART_HOST
proxy-for-service:
  source: https://github.com/keptn-contrib/dynatrace-service/issues/555
  truth: http_proxy is set and no_proxy does not cover the Service api, so the call goes to the proxy, which refuses it.
  workloads: {api: {service: {}}, squid: {service: {}, script: 'echo "D:*" > /rules; HTTPD -c /rules'}}
  container: {env: [{name: http_proxy, value: "http://squid:80"}, {name: no_proxy, value: localhost}, {name: API_URL, value: "http://api/hostname"}]}
  script: 'case $no_proxy in *api*) unset http_proxy;; esac; wget -O- $API_URL && HTTPD'
  expect: perhaps BadVariable Deployment/app POD.containers[0].env[0].value
  says: no_proxy does not cover
encoded-twice:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-4-storage/level-37-secret-encoding
  truth: The host name in the Secret was base64-encoded once too often, so the program gets cG9zdGdyZXM= instead of postgres.
  secrets: {database: {host: cG9zdGdyZXM=}}
  workloads: {postgres: {service: {}}}
  container: {env: [{name: PGHOST, valueFrom: {secretKeyRef: {name: database, key: host}}}]}
  script: wget -qO- http://$PGHOST/hostname && HTTPD
  expect: perhaps BadVariable Secret/database data.host
sub-path-typo:
  source: https://hackmd.io/@maelvls/kubernetes-subpath
  truth: The subPath conf.yml is no key of the ConfigMap, whose key is conf.yaml.
  configMaps: {conf: {conf.yaml: "a: 1"}}
  pod: {volumes: [{name: conf, configMap: {name: conf}}]}
  container: {volumeMounts: [{name: conf, mountPath: /etc/conf.yaml, subPath: conf.yml}]}
  script: cat /etc/conf.yaml && HTTPD
  expect: WrongMount Deployment/app POD.containers[0].volumeMounts[0].subPath
data-owned-by-root:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-4-storage/level-38-volume-permissions
  truth: The files in the claim were written as root, and the pod now runs as user 1000 without fsGroup.
  claims: {data: {}}
  spec: {strategy: {type: Recreate}}
  pod: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}
  container: {volumeMounts: [{name: data, mountPath: /data}]}
  script: echo started >> /data/journal && HTTPD
  then: ['patch deploy app -p {"spec":{"template":{"spec":{"securityContext":{"runAsUser":1000,"runAsGroup":1000}}}}}']
  expect: perhaps PermissionDenied Deployment/app POD.securityContext.runAsUser
probe-timeout:
  source: https://github.com/apache/pulsar-helm-chart/pull/179
  truth: The health page answers after three seconds, and the readiness probe has the default timeout of one.
  script: mkdir /etc/cgi-bin; printf '#!/bin/sh\nsleep 3; echo; echo ok' > /etc/cgi-bin/health; chmod +x /etc/cgi-bin/health; HTTPD
  container: {readinessProbe: {httpGet: {port: 8080, path: /cgi-bin/health}, periodSeconds: 5}}
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.timeoutSeconds
killed-while-starting:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/liveness_probe_too_aggressive.py
  truth: The program needs 40 seconds to start, and the liveness probe kills it after about ten, as there is no startup probe.
  script: echo Loading the index; sleep 40; HTTPD
  container: {livenessProbe: {httpGet: {port: 8080, path: /hostname}, periodSeconds: 4, timeoutSeconds: 4}}
  expect: LivenessProbeFailing Deployment/app POD.containers[0].livenessProbe
server-as-init-container:
  source: https://github.com/aws/aws-app-mesh-controller-for-k8s/issues/774
  truth: The init container proxy is a server that never exits, and lacks the restartPolicy Always of a sidecar.
  pod: {initContainers: [{name: proxy, image: BUSYBOX, command: [httpd, -f, -p, "15001"], ports: [{containerPort: 15001}]}]}
  expect: InitContainerRunning Deployment/app POD.initContainers[0]
memory-volume-counts:
  source: https://github.com/kubernetes/website/blob/HEAD/content/en/docs/concepts/configuration/manage-resources-containers.md
  truth: Files in the memory-backed emptyDir count towards the container's memory limit, so filling the cache gets it killed.
  pod: {volumes: [{name: cache, emptyDir: {medium: Memory, sizeLimit: 64Mi}}]}
  container: {resources: {limits: {memory: 32Mi}}, volumeMounts: [{name: cache, mountPath: /cache}]}
  script: rm -f /cache/tiles; dd if=/dev/zero of=/cache/tiles bs=10M count=3 && HTTPD
  expect: OutOfMemory Deployment/app POD.containers[0].resources.limits.memory
host-port-taken:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/service_port_conflict.py
  truth: The DaemonSet exporter holds the same hostPort on the only node that the pod may use.
  workloads: {exporter: {kind: DaemonSet, container: {ports: [{containerPort: 8080, hostIP: 127.0.0.1, hostPort: FREE_PORT}]}}}
  replicas: 0
  container: {ports: [{containerPort: 8080, hostIP: 127.0.0.1, hostPort: FREE_PORT}]}
  steps: [rollout status ds/exporter, scale deploy/app --replicas 1]
  expect: HostPortTaken Deployment/app POD.containers[0].ports
  says: exporter has port
affinity-to-other-namespace:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 92
  truth: The required pod affinity looks for app=cache in its own namespace, but those pods run in another.
  workloads: {cache: {namespace: NAMESPACE-infra}}
  pod: {affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: cache}}}]}}}
  expect: PodAffinity Deployment/app POD.affinity.podAffinity
  says: Such pods run in
budget-above-replicas:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-2-deployments/level-16-pdb
  truth: The budget demands two available pods of a Deployment with one replica, so no drain can ever evict it.
  objects: [{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: app}, spec: {minAvailable: 2, selector: {matchLabels: {app: app}}}}]
  ask: pdb/app
  show: [get pdb]
  expect: EvictionBlocked PodDisruptionBudget/app spec.minAvailable
  severity: warning
egress-to-own-namespace:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 121
  truth: The egress rule has only a podSelector, which means its own namespace, and the database runs in another.
  workloads: {db: {namespace: NAMESPACE-data, service: {}}}
  policies: {only-db: {podSelector: {matchLabels: {app: app}}, policyTypes: [Egress], egress: [{to: [{podSelector: {matchLabels: {app: db}}}]}]}}
  container: {env: [{name: DB_HOST, value: db.NAMESPACE-data}]}
  script: 'while sleep 3; do timeout 4 wget -O- http://$DB_HOST/hostname && continue; [ $? = 143 ] && echo "wget: download timed out"; exit 1; done'
  expect: BlockedByNetworkPolicy NetworkPolicy/only-db spec.egress
namespace-lacks-label:
  source: https://github.com/kubernetes/website/blob/HEAD/content/en/docs/concepts/services-networking/network-policies.md
  truth: The database's policy admits namespaces with the label name=NAMESPACE, which the client's namespace does not have.
  workloads: {db: {namespace: NAMESPACE-data, service: {}}}
  objects:
    - {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: clients, namespace: NAMESPACE-data}, spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}, {namespaceSelector: {matchLabels: {name: NAMESPACE}}}]}]}}
  container: {env: [{name: DB_HOST, value: db.NAMESPACE-data.svc}]}
  script: 'while sleep 3; do timeout 4 wget -O- http://$DB_HOST/hostname && continue; [ $? = 143 ] && echo "wget: download timed out"; exit 1; done'
  expect: BlockedByNetworkPolicy NetworkPolicy/clients spec.ingress
certificate-in-other-namespace:
  source: https://github.com/MicrosoftDocs/azure-docs/issues/64792
  truth: The TLS Secret is not in the Ingress's namespace; it was created in another.
  certificates: {tls: {hosts: [NAMESPACE.test], namespace: NAMESPACE-certs}}
  service: {}
  ingress: {tls: [{hosts: [NAMESPACE.test], secretName: tls}]}
  requests: ["https://NAMESPACE.test/hostname"]
  ask: ingress/app
  expect: SecretMissing Ingress/app spec.tls[0].secretName
password-file-key:
  source: https://github.com/kubernetes/ingress-nginx/pull/2583
  truth: The Secret for basic authentication has the key users.htpasswd instead of auth, so the route is closed.
  secrets: {people: {users.htpasswd: "ann:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="}}
  annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: people}
  service: {}
  ingress: {}
  requests: ["http://ann:test@NAMESPACE.test/hostname"]
  ask: ingress/app
  expect: KeyMissing Ingress/app metadata.annotations
sidecar-outlives-job:
  source: https://github.com/SREGym/SREGym/pull/814
  truth: The Job's main container has finished, but the ordinary container proxy never exits, so the Job never completes.
  kind: Job
  script: echo archived
  sidecars: [{name: proxy, image: BUSYBOX, command: [httpd, -f, -p, "15001"]}]
  ask: job/app
  expect: JobStuck Job/app POD.containers[1]
job-deadline:
  source: https://github.com/kubernetes/website/blob/HEAD/content/en/docs/concepts/workloads/controllers/job.md
  truth: The work takes 40 seconds, and activeDeadlineSeconds ends the Job after 15.
  kind: Job
  spec: {activeDeadlineSeconds: 15}
  script: echo dumping; sleep 40
  ask: job/app
  expect: JobFailed Job/app spec.activeDeadlineSeconds
broken-pod-outlives-template:
  source: https://github.com/kubernetes/kubernetes/issues/67250
  truth: The template has been corrected, but with OnDelete the crashing pod keeps the old revision until it is deleted.
  kind: StatefulSet
  spec: {updateStrategy: {type: OnDelete}}
  container: {command: [httpd, -f, -p, "8080", -h, /www]}
  steps:
    - logs app-0
    - 'patch sts app --type json -p [{"op":"replace","path":"/spec/template/spec/containers/0/command/5","value":"/etc"}]'
  ask: sts/app
  expect: RolloutStuck StatefulSet/app
partitioned-update:
  source: https://github.com/kubernetes/kubernetes/issues/70442
  truth: The partition keeps the first pod at the old revision on purpose, and both pods are ready.
  kind: StatefulSet
  replicas: 2
  spec: {updateStrategy: {rollingUpdate: {partition: 1}}}
  service: {clusterIP: None}
  then: [rollout restart sts/app]
  ask: ns/NAMESPACE
  healthy: true
sidecar-on-loopback:
  source: https://github.com/app-sre/qontract-reconcile/pull/5741
  truth: The policy agent listens on loopback on purpose, and only its own pod calls it.
  sidecars: [{name: opa, image: BUSYBOX, command: [httpd, -f, -p, "127.0.0.1:8181", -h, /etc], ports: [{containerPort: 8181}]}]
  container: {env: [{name: OPA_URL, value: "http://127.0.0.1:8181/hostname"}]}
  script: until wget -qO- $OPA_URL; do sleep 2; done; HTTPD
  service: {}
  ask: ns/NAMESPACE
  healthy: true
reloaded-configuration:
  source: https://oneuptime.com/blog/post/2026-02-09-configmaps-volumes-subpath-single-file/view
  truth: The ConfigMap changed after the start, but it is mounted as a directory, and the pod serves the new content.
  configMaps: {pages: {motd: old}}
  pod: {volumes: [{name: pages, configMap: {name: pages}}]}
  container: {volumeMounts: [{name: pages, mountPath: /etc/pages}]}
  then: ['patch cm pages -p {"data":{"motd":"new"}}']
  show: [exec deploy/app -- cat /etc/pages/motd]
  ask: ns/NAMESPACE
  healthy: true
slow-start-with-probe:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 93
  truth: The startup probe failed for 20 seconds, within its allowance, and the pod is ready now.
  script: sleep 20; HTTPD
  container: {startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 3, failureThreshold: 40}, livenessProbe: {tcpSocket: {port: 8080}, timeoutSeconds: 9}}
  service: {}
  ask: ns/NAMESPACE
  healthy: true
alias-to-other-namespace:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-3-networking/level-27-crossnamespace
  truth: The Service api has no pods because it is an ExternalName for a working Service in another namespace.
  workloads: {api: {namespace: NAMESPACE-shared, service: {}}}
  objects: [{apiVersion: v1, kind: Service, metadata: {name: api}, spec: {type: ExternalName, externalName: api.NAMESPACE-shared.svc.cluster.local}}]
  container: {env: [{name: API, value: api}, {name: API_URL, value: "http://$(API)/hostname"}]}
  script: until wget -qO- $API_URL; do sleep 3; done; HTTPD
  ask: ns/NAMESPACE
  healthy: true
