# Cases that once got a wrong or vague answer, and others of their kinds, in the format of cases.yaml.
# Each `truth` is model-labelled.
site-down:
  truth: The Service's targetPort is 3000, and the ready pod listens on 8080.
  service: {ports: [{port: 80, targetPort: 3000}]}
  ingress: {}
  requests: &site ["http://NAMESPACE.test/hostname"]
  ask: ingress/app
  viewer: {}
  expect: WrongTargetPort Service/app spec.ports[0].targetPort
  repair: tested
answers-500:
  truth: The ready application itself answers every request with 500.
  script: |
    mkdir /etc/cgi-bin; cd /etc/cgi-bin
    printf '%s\n' '#!/bin/sh' 'echo "KeyError: currency" >&2' 'printf "HTTP/1.0 500 Internal Server Error\r\n\r\n"' > index.cgi
    chmod +x index.cgi; HTTPD
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ["http://NAMESPACE.test/"]
  ask: ingress/app
  expect: RouteFailing Ingress/app
autoscaler-target:
  truth: The autoscaler's target, the Deployment ap, does not exist.
  objects: [{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: app}, spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: ap}, maxReplicas: 2, metrics: [{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 64Mi}}}]}}]
  ask: hpa/app
  expect: AutoscalerCannotScale HorizontalPodAutoscaler/app spec.scaleTargetRef
  severity: warning
shared-memory:
  truth: /dev/shm has 64 MiB and needs a memory emptyDir; the claim is empty.
  claims: {data: {}}
  pod: &claim {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}
  container: &mount {volumeMounts: [{name: v, mountPath: /v}]}
  script: dd if=/dev/zero of=/dev/shm/seg bs=1M count=70 && HTTPD
  expect: perhaps SharedMemoryFull Deployment/app POD.containers[0].volumeMounts
released-claim:
  truth: The retained volume is Released, and its claimRef to the deleted claim keeps the new claim from binding.
  objects: &retained
    - apiVersion: v1
      kind: PersistentVolume
      metadata: {name: NAMESPACE}
      spec: {storageClassName: manual-NAMESPACE, persistentVolumeReclaimPolicy: Retain, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: TEMP_DIR/NAMESPACE, type: DirectoryOrCreate}}
  claims: &manual {data: {storageClassName: manual-NAMESPACE}}
  replicas: 0
  pod: *claim
  container: *mount
  steps: [&bound "wait pvc/data --for jsonpath={.status.phase}=Bound", delete pvc data, {apply: {claims: *manual}}, scale deploy/app --replicas 1]
  expect: VolumeReleased PersistentVolume/released-claim spec.claimRef
  repair: tested
released-volume:
  truth: The volume is Released, and its old claimRef keeps the waiting claim from binding.
  objects: *retained
  claims: *manual
  replicas: -1
  steps: [*bound, delete pvc data, {apply: {claims: *manual}}]
  ask: pv/NAMESPACE
  show: [get pv NAMESPACE, get pvc]
  expect: VolumeReleased PersistentVolume/released-volume spec.claimRef
  repair: tested
old-value:
  truth: The ConfigMap says MODE=good again, but the pod started with bad and needs a restart.
  configMaps: {settings: {MODE: good}}
  container: {envFrom: [{configMapRef: {name: settings}}]}
  script: echo $MODE; HTTPD
  then:
    - 'patch cm settings -p {"data":{"MODE":"bad"}}'
    - rollout restart deploy/app
    - rollout status deploy/app
    - 'patch cm settings -p {"data":{"MODE":"good"}}'
  expect: StaleConfiguration Deployment/app
  repair: tested
certificate-name:
  truth: The certificate is for old.test, not for the Ingress's host.
  certificates: {tls: {hosts: [old.test]}}
  service: {}
  ingress: {tls: [{hosts: [NAMESPACE.test], secretName: tls}]}
  requests: ["https://NAMESPACE.test/hostname"]
  ask: ingress/app
  expect: WrongCertificate Ingress/app spec.tls[0].secretName
throttled:
  truth: The CPU limit of 20m throttles the container in almost every period.
  script: "while :; do :; done"
  container: {resources: {limits: {cpu: 20m}, requests: {cpu: "0"}}}
  show: [top pod]
  expect: CpuThrottled Deployment/app POD.containers[0].resources.limits.cpu
duplicate-route:
  truth: The older Ingress app has the same host and path, so the Ingress next is not served.
  service: {}
  ingress: {}
  steps: [{wait: 2}, {apply: {workloads: {next: {service: {}, ingress: {}}}}}]
  requests: *site
  ask: ingress/next
  expect: DuplicateRoute Ingress/next spec.rules[0].http.paths[0]
no-node-for-surge:
  truth: Each node has a replica that repels the new pod, and maxUnavailable rounds to 0, so no old pod makes room.
  replicas: 2
  pod: &apart
    nodeSelector: {pool: work}
    affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: app}}}]}}
  then: [rollout restart deploy/app]
  expect: PodAntiAffinity Deployment/app spec.strategy.rollingUpdate.maxUnavailable
  repair: tested
old-pods-repel:
  truth: The rule is only preferred now, but the old pods still require it, and maxUnavailable rounds to 0.
  replicas: 2
  pod: *apart
  then:
    - 'patch deploy app --type json -p [{"op":"replace","path":"/spec/template/spec/affinity/podAntiAffinity","value":{"preferredDuringSchedulingIgnoredDuringExecution":[{"weight":1,"podAffinityTerm":{"topologyKey":"kubernetes.io/hostname","labelSelector":{"matchLabels":{"app":"app"}}}}]}}]'
  expect: PodAntiAffinity Deployment/app spec.strategy.rollingUpdate.maxUnavailable
  repair: tested
past-eviction:
  truth: A pod was evicted for its emptyDir, but the limit has been raised and rolled out.
  pod: {volumes: [{name: v, emptyDir: {sizeLimit: 1Mi}}]}
  container: *mount
  script: dd if=/dev/zero of=/v/f bs=1M count=3; HTTPD
  steps:
    - {run: get pods -o json, prints: Evicted}
    - 'patch deploy app -p {"spec":{"template":{"spec":{"volumes":[{"name":"v","emptyDir":{"sizeLimit":"9Mi"}}]}}}}'
    - rollout status deploy/app
  healthy: true
  after: 15
dependency-by-env-from:
  truth: The Service auth, which a variable from envFrom names, is down because its image cannot be pulled.
  configMaps: {settings: {URL: "http://auth/"}}
  workloads: {auth: {service: {}, container: {image: "127.0.0.1:1/absent:1"}}}
  container: {envFrom: [{configMapRef: {name: settings}}]}
  script: wget -qO- ${URL}hostname && HTTPD
  expect: ImagePullFailing Deployment/auth POD.containers[0].image
secret-mode:
  truth: The Secret's files have the mode 0400 and belong to root, and the pod runs as user 1000 without fsGroup.
  secrets: {key: {key: abc}}
  pod: {securityContext: {runAsUser: 1000}, volumes: [{name: v, secret: {secretName: key, defaultMode: 256}}]}
  container: *mount
  script: cat /v/key > /dev/null && HTTPD
  expect: perhaps PermissionDenied Deployment/app POD.volumes[0].secret.defaultMode
mount-hides-program:
  truth: The ConfigMap is mounted over /bin, and hides the program.
  configMaps: &file {settings: {app.conf: workers=2}}
  pod: &settings {volumes: [{name: v, configMap: {name: settings}}]}
  container: {volumeMounts: [{name: v, mountPath: /bin}]}
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts[0].mountPath
same-port-twice:
  truth: The container metrics cannot listen on 8080, because the container main does.
  sidecars: [{name: metrics, image: BUSYBOX, command: [sh, -c, "sleep 3; HTTPD"]}]
  expect: perhaps PortConflict Deployment/app POD.containers[1]
default-limit:
  truth: The LimitRange's default limit of 32Mi is below the request of 64Mi.
  objects: [{apiVersion: v1, kind: LimitRange, metadata: {name: defaults}, spec: {limits: [{type: Container, default: {memory: 32Mi}}]}}]
  container: {resources: {requests: {memory: 64Mi}}}
  expect: PodsRefused Deployment/app POD.containers[0].resources.limits.memory
  repair: tested
file-is-directory:
  truth: The mount at /etc/app.conf lacks a subPath, so it is a directory.
  configMaps: *file
  pod: *settings
  container: {volumeMounts: [{name: v, mountPath: /etc/app.conf}]}
  script: 'cat /etc/app.conf 2>/dev/null && HTTPD; echo "read /etc/app.conf: is a directory"; exit 1'
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts[0].mountPath
key-not-in-items:
  truth: The volume's items leave out the key log.conf, which the program reads.
  configMaps: {settings: {app.conf: workers=2, log.conf: level=info}}
  pod: {volumes: [{name: v, configMap: {name: settings, items: [{key: app.conf, path: app.conf}]}}]}
  container: *mount
  script: cat /v/app.conf /v/log.conf && HTTPD
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts[0].mountPath
variable-misspelt:
  truth: The program needs QUEUE_NAME, and the variable is spelt QEUE_NAME.
  container: {env: [{name: QEUE_NAME, value: mail}]}
  script: "set -u; echo $QUEUE_NAME; HTTPD"
  expect: perhaps VariableMissing Deployment/app POD.containers[0].env[0].value
variable-with-quotes:
  truth: The value of ROOT in the ConfigMap includes quotation marks.
  configMaps: {settings: {ROOT: '"/etc"'}}
  container: {envFrom: [{configMapRef: {name: settings}}]}
  script: exec httpd -f -p 8080 -h $ROOT
  expect: perhaps BadVariable ConfigMap/settings data.ROOT
client-egress:
  truth: The client's egress policy allows the Service's port 80, but policies apply to the pod's port 8080.
  workloads: {db: {service: {}}}
  policies: {out: {podSelector: {matchLabels: {app: app}}, policyTypes: [Egress], egress: [{ports: [{port: 53, protocol: UDP}, {port: 80}]}]}}
  container: &client {env: [{name: DB_URL, value: "http://db/hostname"}]}
  script: 'while sleep 3; do timeout 4 wget -O- $DB_URL && continue; [ $? = 143 ] && echo "wget: download timed out"; exit 1; done'
  expect: BlockedByNetworkPolicy NetworkPolicy/out spec.egress
  repair: tested
client-not-admitted:
  truth: The policy of db admits the pods of admin, but not this client, which keeps running and retrying.
  workloads: {db: {service: {}}, admin: {}}
  policies: {db: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {app: admin}}}]}]}}
  container: *client
  script: 'while sleep 5; do timeout 4 wget -O- $DB_URL; [ $? = 143 ] && echo "wget: download timed out"; done'
  ask: svc/db
  from: app=app
  expect: BlockedByNetworkPolicy NetworkPolicy/db spec.ingress
  repair: tested
peer-service-name:
  truth: The StatefulSet's serviceName is not the headless Service app, so its pods have no names under that Service.
  kind: StatefulSet
  spec: {serviceName: app-headless}
  service: {clusterIP: None, publishNotReadyAddresses: true}
  container: {env: [{name: SEED, value: app-0.app}]}
  script: httpd -p 7000 -h /etc; sleep 2; wget -qO- http://$SEED:7000/hostname && HTTPD
  ask: sts/app
  expect: WrongAddress StatefulSet/app spec.serviceName
one-pod-of-two:
  truth: Only app-1 is unready, because a file in its own volume is gone; the probe and the template work in app-0.
  kind: StatefulSet
  replicas: 2
  service: {clusterIP: None}
  pod: {volumes: [{name: v, emptyDir: {}}]}
  container: {volumeMounts: [{name: v, mountPath: /etc/state}], readinessProbe: {httpGet: {port: 8080, path: /state/ready}, periodSeconds: 3, timeoutSeconds: 9}}
  script: touch /etc/state/ready; HTTPD
  then: [exec app-1 -- rm /etc/state/ready]
  ask: sts/app
  expect: ReadinessProbeFailing Pod/app-1
readiness-gate:
  truth: Nothing sets the condition of the readiness gate, so the pod will never be ready.
  pod: {readinessGates: [{conditionType: example.com/registered}]}
  expect: ReadinessGate Deployment/app POD.readinessGates[0]
  severity: warning
  repair: tested
binding-without-role:
  truth: The RoleBinding names the Role deployer, which does not exist, so it grants nothing.
  replicas: -1
  objects: [{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: ci}, roleRef: {kind: Role, name: deployer}, subjects: [{kind: ServiceAccount, name: default, namespace: NAMESPACE}]}]
  ask: rolebinding/ci
  expect: NotFound Role/deployer
hook-never-returns:
  truth: The postStart hook waits for a file that nothing writes, so the container never counts as started.
  container: {lifecycle: {postStart: {exec: {command: [sh, -c, "until [ -e /warm ]; do sleep 5; done"]}}}}
  after: 60
  expect: HookFailing Deployment/app POD.containers[0].lifecycle.postStart
  severity: warning
alias-to-nothing:
  truth: The ExternalName points to a Service of this cluster that does not exist.
  replicas: -1
  objects: [{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {type: ExternalName, externalName: postgres.NAMESPACE.svc.cluster.local}}]
  ask: svc/db
  expect: WrongAddress Service/db spec.externalName
policy-for-cron-job:
  truth: The policy admits only the pods of a CronJob, which is between runs.
  service: {}
  workloads: {report: {kind: CronJob, script: "wget -qO- http://app/hostname"}}
  policies: {app: {podSelector: {matchLabels: {app: app}}, ingress: [{from: [{podSelector: {matchLabels: {app: report}}}]}]}}
  ask: svc/app
  healthy: true
claim-of-cron-job:
  truth: The claim waits for the CronJob's first run.
  kind: CronJob
  claims: {data: {}}
  pod: *claim
  container: *mount
  ask: ns/NAMESPACE
  healthy: true
standby:
  truth: The Deployment maintenance is kept at zero replicas, and nothing uses its Service.
  workloads: {maintenance: {replicas: 0, service: {}}}
  ask: ns/NAMESPACE
  healthy: true
kept-for-later:
  truth: The CronJob is suspended on purpose, and the DaemonSet is for nodes that the cluster does not have yet.
  kind: CronJob
  spec: {suspend: true}
  workloads: {driver: {kind: DaemonSet, pod: {nodeSelector: {role: gpu}}}}
  ask: ns/NAMESPACE
  healthy: true
killed-once:
  truth: The container was killed once for its memory limit of 20Mi, and has run since.
  pod: {volumes: [{name: v, emptyDir: {}}]}
  container: {resources: {limits: {memory: 20Mi}}, volumeMounts: [{name: v, mountPath: /v}]}
  script: "[ -e /v/ran ] && HTTPD; touch /v/ran; sleep 2; exec dd if=/dev/zero of=/dev/null bs=64M count=1"
  steps: [{run: get pods -o json, prints: OOMKilled}]
  after: 50
  expect: OutOfMemory Deployment/app POD.containers[0].resources.limits.memory
child-killed:
  truth: A worker process is killed for the memory limit again and again, while the container lives on.
  container: {resources: {limits: {memory: 20Mi}}}
  script: httpd -p 8080; while :; do busybox dd if=/dev/zero of=/dev/null bs=64M count=1; sleep 15; done
  expect: OutOfMemory Deployment/app POD.containers[0].resources.limits.memory
queued-job:
  truth: The Job waits in the queue until the Job first frees the quota.
  replicas: -1
  objects: [{apiVersion: v1, kind: ResourceQuota, metadata: {name: batch, annotations: {skiff.io/queue: "true"}}, spec: {hard: {pods: "1"}}}]
  workloads: {first: {kind: Job}}
  steps: [{run: get pods, prints: Running}, {apply: {workloads: {second: {kind: Job}}}}]
  ask: job/second
  severity: info
  show: [get jobs]
  expect: JobQueued Job/second
