# Failures and healthy but unusual set-ups, in the format of cases.yaml. Each is adapted from the situation in its
# `source`. Each `truth` is model-labelled, and was written before the case first ran.
secret-newline:
  source: https://github.com/deis/workflow/issues/354
  truth: The password in the Secret login ends with a newline, so the database refuses it.
  secrets: {login: {password: "tulip42\n"}}
  workloads: {db: {service: {}, script: 'echo /:shop:tulip42 > /users; HTTPD -c /users'}}
  container: {env: [{name: DB_HOST, value: db}, {name: DB_PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]}
  script: 'wget -qO- --header "Authorization: Basic $(printf "shop:%s" "$DB_PASSWORD" | base64)" http://$DB_HOST/hostname && HTTPD'
  expect: perhaps BadVariable Secret/login data.password
variable-order:
  source: https://github.com/helm/helm/issues/9165
  truth: API_URL refers to $(BACKEND), which is defined after it, so the reference is not expanded.
  workloads: {api: {service: {}}}
  container: {env: [{name: API_URL, value: "http://$(BACKEND)/hostname"}, {name: BACKEND, value: api}]}
  script: wget -qO- "$API_URL" && HTTPD
  expect: perhaps BadVariable Deployment/app POD.containers[0].env[0].value
variable-braces:
  source: https://github.com/open-telemetry/opentelemetry-helm-charts/pull/361
  truth: An argument says ${WEB_ROOT}, but there is no shell, and only $(WEB_ROOT) would be expanded.
  container: {command: [httpd], args: [-f, -p, "8080", -h, "${WEB_ROOT}"], env: [{name: WEB_ROOT, value: /etc}]}
  expect: CrashLoop Deployment/app POD.containers[0]
container-as-host:
  source: https://github.com/zulip/docker-zulip/issues/89
  truth: CACHE_HOST names the container redis of the same pod, which is reached at localhost and has no DNS name.
  sidecars: [{name: redis, image: BUSYBOX, command: [httpd, -f, -p, "6379", -h, /etc], ports: [{containerPort: 6379}]}]
  container: {env: [{name: CACHE_HOST, value: redis}]}
  script: wget -qO- http://$CACHE_HOST:6379/hostname && HTTPD
  expect: WrongAddress Deployment/app POD.containers[0].env[0].value
key-removed:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/configmap_drift.py
  truth: The key regions.json was removed from the mounted ConfigMap geo, so new pods do not find the file.
  configMaps: {geo: {regions.json: "[]", log.json: "{}"}}
  pod: {volumes: [{name: geo, configMap: {name: geo}}]}
  container: {volumeMounts: [{name: geo, mountPath: /etc/geo}]}
  script: cat /etc/geo/regions.json && HTTPD
  then: ['patch cm geo -p {"data":{"regions.json":null}}', delete pod -l app=app]
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts[0].mountPath
database-on-localhost:
  source: https://github.com/pantsel/konga/issues/516
  truth: The program connects to 127.0.0.1:5432, where nothing in its pod listens; the database is the Service postgres.
  workloads: {postgres: {service: {ports: [{port: 5432, targetPort: 8080}]}}}
  configMaps: {settings: {DB_HOST: 127.0.0.1}}
  container: {envFrom: [{configMapRef: {name: settings}}]}
  script: 'wget -qO- http://$DB_HOST:5432/hostname 2>/dev/null && HTTPD; echo "Error: connect ECONNREFUSED $DB_HOST:5432"; exit 1'
  expect: perhaps WrongAddress ConfigMap/settings data.DB_HOST
script-mode:
  source: https://github.com/kubernetes/kubernetes/issues/71356
  truth: The command is a file of a ConfigMap volume, whose default mode 0644 is not executable.
  configMaps: {scripts: {run.sh: "#!/bin/sh\nHTTPD\n"}}
  pod: {volumes: [{name: scripts, configMap: {name: scripts}}]}
  container: {command: [/scripts/run.sh], volumeMounts: [{name: scripts, mountPath: /scripts}]}
  expect: BadCommand Deployment/app POD.volumes[0].configMap.defaultMode
writes-to-config:
  source: https://github.com/kelseyhightower/consul-on-kubernetes/issues/28
  truth: The entry point changes /consul/config, which is a ConfigMap volume and therefore read-only.
  configMaps: {consul: {server.json: "{}"}}
  pod: {volumes: [{name: config, configMap: {name: consul}}]}
  container: {volumeMounts: [{name: config, mountPath: /consul/config}]}
  script: chown 100 /consul/config && HTTPD
  expect: ReadOnlyFileSystem Deployment/app POD.containers[0].volumeMounts[0]
mounted-elsewhere:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-4-storage/level-32-volume-mount
  truth: The ConfigMap with app.conf is mounted at /data, but the program reads /app/config/app.conf.
  configMaps: {settings: {app.conf: workers=2}}
  pod: {volumes: [{name: config, configMap: {name: settings}}]}
  container: {volumeMounts: [{name: config, mountPath: /data}]}
  script: 'f=/app/config/app.conf; cat $f 2>/dev/null && HTTPD; echo "FileNotFoundError: [Errno 2] No such file or directory: ''$f''"; exit 1'
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts[0].mountPath
sub-path-stale:
  source: https://dev.to/luckypipewrench/subpath-configmap-mounts-dont-hot-reload-silent-drift-in-kubernetes-52jn
  truth: The ConfigMap was changed, but the pod mounts its key with subPath and still has the old content.
  configMaps: {rules: {rules.yaml: old}}
  pod: {volumes: [{name: rules, configMap: {name: rules}}]}
  container: {volumeMounts: [{name: rules, mountPath: /etc/rules.yaml, subPath: rules.yaml}]}
  then: ['patch cm rules -p {"data":{"rules.yaml":"new"}}']
  show: [exec deploy/app -- cat /etc/rules.yaml]
  expect: StaleConfiguration Deployment/app
  repair: tested
read-only-claim:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 353
  truth: The mount of the claim uploads has readOnly set, and the program writes there.
  claims: {uploads: {}}
  pod: {volumes: [{name: uploads, persistentVolumeClaim: {claimName: uploads}}]}
  container: {volumeMounts: [{name: uploads, mountPath: /srv/uploads, readOnly: true}]}
  script: 'mkdir -p /srv/uploads/new 2>/dev/null && HTTPD; echo "Error: EROFS: read-only file system, mkdir ''/srv/uploads/new''"; exit 1'
  expect: ReadOnlyFileSystem Deployment/app POD.containers[0].volumeMounts[0].readOnly
host-path-typo:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 363
  truth: The hostPath /srv/meida must be an existing directory, and the node has none.
  pod: {volumes: [{name: media, hostPath: {path: /srv/meida, type: Directory}}]}
  container: {volumeMounts: [{name: media, mountPath: /media, readOnly: true}]}
  expect: MountFailing Deployment/app POD.volumes[0]
volume-not-mounted:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 351
  truth: The init container writes /work/site.conf into the volume work, which the main container does not mount.
  pod:
    volumes: [{name: work, emptyDir: {}}]
    initContainers: [{name: render, image: BUSYBOX, command: [sh, -c, "echo ok > /work/site.conf"], volumeMounts: [{name: work, mountPath: /work}]}]
  script: cat /work/site.conf && HTTPD
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts
dropped-capability:
  source: https://github.com/helm/charts/issues/10453
  truth: The init container drops all capabilities, so even root lacks CAP_CHOWN for its chown.
  pod:
    volumes: [{name: data, emptyDir: {}}]
    initContainers:
      - {name: own, image: BUSYBOX, command: [busybox, chown, "472:472", /var/lib/grafana], securityContext: {runAsUser: 0, capabilities: {drop: [ALL]}}, volumeMounts: [{name: data, mountPath: /var/lib/grafana}]}
  expect: perhaps PermissionDenied Deployment/app POD.initContainers[0].securityContext.capabilities
image-runs-as-root:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-5-security/level-42-securitycontext
  truth: The pod demands runAsNonRoot without a runAsUser, and the image runs as root.
  pod: {securityContext: {runAsNonRoot: true}}
  expect: CannotStart Deployment/app POD.containers[0].securityContext
token-not-mounted:
  source: https://github.com/owncloud/ocis-charts/issues/274
  truth: The ServiceAccount registry turns automountServiceAccountToken off, and the program needs the token.
  objects: [{apiVersion: v1, kind: ServiceAccount, metadata: {name: registry}, automountServiceAccountToken: false}]
  pod: {serviceAccountName: registry}
  script: |
    f=/var/run/secrets/kubernetes.io/serviceaccount/token; [ -r $f ] && HTTPD
    echo '{"level":"fatal","error":"open '$f': no such file or directory"}'; exit 1
  expect: ServiceAccountDenied Deployment/app POD.automountServiceAccountToken
probe-without-curl:
  source: https://github.com/subfuzion/voting-app/issues/11
  truth: The readiness probe runs curl, which the image does not contain.
  container: {readinessProbe: {exec: {command: [curl, -f, "http://localhost:8080/hostname"]}, timeoutSeconds: 9}}
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.exec.command
unready-through-dependency:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/scale_pod.py
  truth: The Deployment users is scaled to zero, so the program that needs it never becomes ready.
  workloads: {users: {replicas: 0, service: {}}}
  container: {env: [{name: USERS_URL, value: "http://users/hostname"}], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}}
  script: until wget -qO- $USERS_URL; do sleep 5; done; HTTPD
  service: {}
  ingress: {}
  requests: ["http://NAMESPACE.test/hostname"]
  ask: ingress/app
  expect: ScaledToZero Deployment/users spec.replicas
  repair: tested
waits-for-removed-service:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/init_container_dependency_hang.py
  truth: The init container waits for the Service config-server, which does not exist.
  pod: {initContainers: [{name: wait, image: BUSYBOX, command: [sh, -c, "until nslookup config-server.NAMESPACE.svc.cluster.local; do sleep 5; done"]}]}
  expect: NotFound Deployment/app POD.initContainers[0].command[2]
no-quota-for-surge:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-5-security/level-43-resourcequota
  truth: The quota has room for one pod's memory, and the rolling update must start a second before it stops the first.
  objects: [{apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {requests.memory: 100Mi}}}]
  container: {resources: {requests: {memory: 64Mi}}}
  then: [rollout restart deploy/app]
  expect: QuotaExceeded Deployment/app spec.strategy.rollingUpdate.maxUnavailable
  repair: tested
ephemeral-limit:
  source: https://github.com/kubernetes/website/blob/HEAD/content/en/docs/concepts/configuration/manage-resources-containers.md
  truth: The container writes 8 MiB of scratch data, and is evicted for its ephemeral-storage limit of 2Mi.
  pod: {volumes: [{name: scratch, emptyDir: {}}]}
  container: {resources: {limits: {ephemeral-storage: 2Mi}}, volumeMounts: [{name: scratch, mountPath: /scratch}]}
  script: dd if=/dev/zero of=/scratch/export bs=1M count=8; HTTPD
  after: 60
  expect: PodFailed Deployment/app POD.containers[0].resources.limits.ephemeral-storage
affinity-against-selector:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 36
  truth: The node affinity demands role=second and the nodeSelector role=main; each fits a node, but none fits both.
  pod: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: role, operator: In, values: [second]}]}]}}}}
  expect: NoMatchingNode Deployment/app POD.nodeSelector
priority-class-absent:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-5-security/level-49-priorityclass
  truth: The PriorityClass business-critical does not exist, so no pod can be created.
  pod: {priorityClassName: business-critical}
  expect: PodsRefused Deployment/app POD.priorityClassName
node-reserved-by-neighbour:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 72
  truth: The idle Deployment indexer requests all CPU of the only node that the pod may use.
  workloads: {indexer: {pod: {nodeSelector: {role: second}}, container: {resources: {requests: {cpu: "ALL_CPU"}}}}}
  replicas: 0
  pod: {nodeSelector: {role: second}}
  container: {resources: {requests: {cpu: 100m}}}
  steps: [rollout status deploy/indexer, scale deploy/app --replicas 1]
  expect: RequestsTooLarge Deployment/app POD.containers[0].resources.requests.cpu
locked-by-old-pod:
  source: https://github.com/kunobi-ninja/kache/pull/767
  truth: The rolling update keeps the old pod, which holds the lock in the shared claim, so the new one cannot start; it needs Recreate.
  claims: {data: {}}
  pod: {terminationGracePeriodSeconds: 9, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}
  container: {volumeMounts: [{name: data, mountPath: /data}], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 3}}
  script: |
    mkdir /data/LOCK 2>/dev/null || { echo "Database at /data/LOCK is already locked by another process"; exit 1; }
    trap 'rmdir /data/LOCK; exit' TERM; HTTPD & wait
  then: [rollout restart deploy/app]
  expect: ClaimInUse Deployment/app spec.strategy
replicas-share-a-claim:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/duplicate_pvc_mounts.py
  truth: Both replicas need one claim that is on one node, while their anti-affinity demands different nodes.
  claims: {data: {}}
  pod:
    nodeSelector: {pool: work}
    volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
    affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: app}}}]}}
  container: {volumeMounts: [{name: data, mountPath: /data}]}
  then: [scale deploy/app --replicas 2]
  expect: PodAntiAffinity Deployment/app POD.affinity.podAntiAffinity
volume-too-small:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-4-storage/level-31-pvc-pending
  truth: The claim asks for 5Gi, and the only PersistentVolume of its class has 1Gi.
  objects:
    - {apiVersion: v1, kind: PersistentVolume, metadata: {name: archive}, spec: {storageClassName: archive, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: TEMP_DIR/archive, type: DirectoryOrCreate}}}
  claims: {data: {storageClassName: archive, resources: {requests: {storage: 5Gi}}}}
  pod: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}
  expect: ClaimUnbound PersistentVolumeClaim/data spec.resources.requests.storage
selector-too-wide:
  source: https://github.com/mattermost/mattermost-helm/pull/23
  truth: The Service's selector also matches the pod of the Deployment jobs, which serves nothing, so some connections are refused.
  labels: {release: chat}
  workloads: {jobs: {labels: {release: chat}, script: exec sleep 9999, container: {ports: []}}}
  service: {selector: {release: chat}}
  ask: svc/app
  expect: SelectorMatchesOthers Service/app spec.selector
  repair: tested
local-traffic-only:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/internal_traffic_policy_local.py
  truth: The Service rates has internalTrafficPolicy Local, and its only pod is on another node than the client.
  workloads: {rates: {pod: {nodeSelector: {role: second}}, service: {internalTrafficPolicy: Local}}}
  container: {env: [{name: RATES_URL, value: "http://rates/hostname"}]}
  script: 'timeout 4 wget -O- $RATES_URL && HTTPD; [ $? = 143 ] && echo "wget: download timed out"; exit 1'
  expect: NoEndpoints Service/rates spec.internalTrafficPolicy
  repair: tested
peers-wait-for-readiness:
  source: https://github.com/nats-io/k8s/issues/441
  truth: The members become ready only after they resolve each other, and the headless Service lacks publishNotReadyAddresses.
  kind: StatefulSet
  replicas: 2
  spec: {podManagementPolicy: Parallel}
  service: {clusterIP: None}
  container: {env: [{name: PEERS, value: "app-0.app app-1.app"}], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}}
  script: httpd -p 6222 -h /etc; for p in $PEERS; do until wget -qO- http://$p:6222/hostname; do sleep 5; done; done; HTTPD
  ask: sts/app
  expect: NoEndpoints Service/app spec.publishNotReadyAddresses
wrong-name-in-file:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-3-networking/level-23-dns
  truth: The mounted configuration names the upstream orders, but the Service is called orders-api.
  workloads: {orders-api: {service: {}}}
  configMaps: {nginx: {site.conf: "proxy_pass http://orders/;"}}
  pod: {volumes: [{name: conf, configMap: {name: nginx}}]}
  container: {volumeMounts: [{name: conf, mountPath: /etc/nginx}]}
  script: |
    h=$(cut -d/ -f3 /etc/nginx/site.conf); wget -qO- http://$h/hostname 2>/dev/null && HTTPD
    echo "nginx: [emerg] host not found in upstream \"$h\" in /etc/nginx/site.conf:1"; exit 1
  expect: NotFound ConfigMap/nginx data.site.conf
deployed-to-other-namespace:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-1-basics/level-10-namespace
  truth: The Deployment billing was applied to another namespace than the Service that selects its pods.
  replicas: -1
  workloads: {billing: {namespace: NAMESPACE-dev}}
  service: {selector: {app: billing}}
  ask: svc/app
  expect: SelectorMatchesNothing Service/app spec.selector
service-protocol:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-1-basics/level-6-ports
  truth: The port of the Service search is UDP, while its pod and its client use TCP.
  workloads: {search: {service: {ports: [{port: 9200, targetPort: 8080, protocol: UDP}]}}}
  container: {env: [{name: SEARCH_URL, value: "http://search:9200/hostname"}]}
  script: 'timeout 4 wget -O- $SEARCH_URL && HTTPD; [ $? = 143 ] && echo "wget: download timed out"; exit 1'
  expect: WrongProtocol Service/search spec.ports[0].protocol
  repair: tested
certificate-expired:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/expired_tls_hotel_reservation.py
  truth: The certificate in the Ingress's Secret expired three days ago.
  certificates: {tls: {hosts: [NAMESPACE.test], days: -3}}
  service: {}
  ingress: {tls: [{hosts: [NAMESPACE.test], secretName: tls}]}
  requests: ["https://NAMESPACE.test/hostname"]
  ask: ingress/app
  expect: CertificateExpiring Secret/tls
key-of-other-certificate:
  source: https://github.com/kubernetes/ingress-nginx/pull/851
  truth: The private key in the TLS Secret does not belong to its certificate, so handshakes fail.
  certificates: {tls: {hosts: [NAMESPACE.test], matchingKey: false}}
  service: {}
  ingress: {tls: [{hosts: [NAMESPACE.test], secretName: tls}]}
  requests: ["https://NAMESPACE.test/hostname"]
  ask: ingress/app
  expect: WrongCertificate Ingress/app spec.tls[0].secretName
ingress-names-pod-port:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 146
  truth: The Ingress names the pod's port 8080, but the Service's port is 80.
  service: {}
  ingress: {rules: [{host: NAMESPACE.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 8080}}}}]}}]}
  requests: ["http://NAMESPACE.test/hostname"]
  ask: ingress/app
  expect: WrongServicePort Ingress/app spec.rules[0].http.paths[0].backend.service.port
  repair: tested
metric-without-adapter:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 409
  truth: The autoscaler uses a custom metric, and no adapter serves custom.metrics.k8s.io.
  objects:
    - apiVersion: autoscaling/v2
      kind: HorizontalPodAutoscaler
      metadata: {name: app}
      spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: app}, maxReplicas: 2, metrics: [{type: Pods, pods: {metric: {name: requests_per_second}, target: {type: AverageValue, averageValue: "10"}}}]}
  ask: hpa/app
  expect: AutoscalerCannotScale HorizontalPodAutoscaler/app spec.metrics
  severity: warning
autoscaler-at-maximum:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 83
  truth: Memory use is far above the target, but maxReplicas keeps the autoscaler at two pods.
  script: dd if=/dev/zero of=/dev/shm/sessions bs=1M count=12; HTTPD
  container: {resources: {requests: {memory: 4Mi}}}
  objects:
    - apiVersion: autoscaling/v2
      kind: HorizontalPodAutoscaler
      metadata: {name: app}
      spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: app}, maxReplicas: 2, metrics: [{type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 70}}}]}
  ask: hpa/app
  show: [get hpa]
  expect: AutoscalerCannotScale HorizontalPodAutoscaler/app spec.maxReplicas
  severity: warning
role-in-wrong-group:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/rbac_misconfiguration.py
  truth: The Role grants deployments in the core API group instead of apps, so the pod's requests are denied.
  objects:
    - {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: reader}, rules: [{apiGroups: [""], resources: [deployments], verbs: [get, list]}]}
    - {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: reader}, roleRef: {kind: Role, name: reader}, subjects: [{kind: ServiceAccount, name: default, namespace: NAMESPACE}]}
  steps: [{asPod: get deployments, code: 1}]
  expect: ServiceAccountDenied Deployment/app POD.serviceAccountName
account-absent:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-5-security/level-41-rbac-permission
  truth: The pod names the ServiceAccount pod-reader, but the one that exists is podreader.
  objects: [{apiVersion: v1, kind: ServiceAccount, metadata: {name: podreader}}]
  pod: {serviceAccountName: pod-reader}
  expect: PodsRefused Deployment/app POD.serviceAccountName
job-with-sidecar:
  source: https://github.com/kubernetes/website/pull/53942
  truth: The Job has completed; its sidecar was killed afterwards, as intended.
  kind: Job
  script: echo done
  pod: {initContainers: [{name: proxy, image: BUSYBOX, restartPolicy: Always, command: [sleep, "9999"]}]}
  ask: ns/NAMESPACE
  healthy: true
job-succeeds-on-retry:
  source: https://github.com/kubernetes/website/blob/HEAD/content/en/docs/concepts/workloads/controllers/job.md
  truth: The first pod failed and the second succeeded, so the Job is complete.
  kind: Job
  claims: {state: {}}
  pod: {volumes: [{name: state, persistentVolumeClaim: {claimName: state}}]}
  container: {volumeMounts: [{name: state, mountPath: /state}]}
  script: cat /state/tried || { touch /state/tried; exit 1; }
  steps: [wait job/app --for condition=Complete]
  ask: ns/NAMESPACE
  healthy: true
default-deny-with-exceptions:
  source: https://github.com/kubernetes/website/blob/HEAD/content/en/docs/concepts/services-networking/network-policies.md
  truth: Everything is denied, but further policies allow DNS and the one call, by a named port.
  workloads: {db: {service: {}}}
  policies:
    deny: {podSelector: {}, policyTypes: [Ingress, Egress]}
    out: {podSelector: {matchLabels: {app: app}}, policyTypes: [Egress], egress: [{ports: [{port: 53, protocol: UDP}]}, {to: [{podSelector: {matchLabels: {app: db}}}]}]}
    in: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {app: app}}}], ports: [{port: http}]}]}
  container: {env: [{name: DB_HOST, value: db}]}
  script: until wget -qO- http://$DB_HOST/hostname; do sleep 3; done; HTTPD
  ask: ns/NAMESPACE
  healthy: true
password-protected-site:
  source: https://github.com/kubernetes/ingress-nginx/issues/5282
  truth: The site answers 401 without a password and 404 for unknown pages, as intended.
  secrets: {people: {auth: "ann:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=\n"}}
  annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: people}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ["http://NAMESPACE.test/", "http://ann:test@NAMESPACE.test/absent", "http://ann:test@NAMESPACE.test/hostname"]
  ask: ns/NAMESPACE
  healthy: true
wildcard-certificate:
  source: https://github.com/kubernetes/ingress-nginx/issues/4979
  truth: The certificate covers the host with a wildcard in its second name, and HTTP is redirected.
  certificates: {tls: {hosts: [NAMESPACE.test, "*.NAMESPACE.test"]}}
  annotations: {gateway.skiff.io/redirect-https: "true"}
  service: {}
  ingress:
    tls: [{hosts: [www.NAMESPACE.test], secretName: tls}]
    rules: [{host: www.NAMESPACE.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 80}}}}]}}]
  steps: [rollout status deploy/app]
  requests: ["http://www.NAMESPACE.test/", "https://www.NAMESPACE.test/hostname"]
  ask: ns/NAMESPACE
  healthy: true
tolerated-errors:
  source: https://github.com/jameswynn/helm-charts/issues/12
  truth: The entry point logs that it cannot change its configuration or read an optional file, and then serves normally.
  configMaps: {settings: {site.yaml: "{}"}}
  pod: {volumes: [{name: config, configMap: {name: settings}}, {name: extra, secret: {secretName: extra, optional: true}}]}
  container: {volumeMounts: [{name: config, mountPath: /config}, {name: extra, mountPath: /extra}], envFrom: [{configMapRef: {name: overrides, optional: true}}]}
  script: chown 100 /config; cat /extra/license; HTTPD
  service: {}
  ask: ns/NAMESPACE
  healthy: true
blue-green:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-2-deployments/level-17-bluegreen
  truth: The Service was switched to green, whose named port has another number, and blue keeps running without traffic.
  workloads: {green: {script: exec httpd -f -p 9090 -h /etc, container: {ports: [{name: http, containerPort: 9090}]}}}
  service: {ports: [{port: 80, targetPort: http}]}
  ingress: {}
  then: ['patch svc app -p {"spec":{"selector":{"app":"green"}}}']
  requests: ["http://NAMESPACE.test/hostname"]
  ask: ns/NAMESPACE
  healthy: true
wrong-declared-port:
  source: https://github.com/Manoj-engineer/k8squest/tree/HEAD/worlds/world-1-basics/level-6-ports
  truth: The containerPort 80 is only informational; the program listens on the Service's targetPort.
  container: {ports: [{containerPort: 80}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ["http://NAMESPACE.test/hostname"]
  ask: ns/NAMESPACE
  healthy: true
quota-exactly-used:
  source: https://github.com/SREGym/SREGym/blob/HEAD/sregym/conductor/problems/namespace_memory_limit.py
  truth: The one pod fills the quota with a LimitRange's default, and Recreate needs no room for a second.
  objects:
    - {apiVersion: v1, kind: LimitRange, metadata: {name: defaults}, spec: {limits: [{type: Container, default: {memory: 32Mi}}]}}
    - {apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {pods: "1", limits.memory: 32Mi}}}
  spec: {strategy: {type: Recreate}}
  then: [rollout restart deploy/app]
  ask: ns/NAMESPACE
  healthy: true
idle-autoscaler:
  source: https://github.com/vijay2181/k8s-500-prod-issues, scenario 466
  truth: The load is far below the target, and the autoscaler rests at minReplicas.
  replicas: 2
  container: {resources: {requests: {memory: 64Mi}}}
  objects:
    - apiVersion: autoscaling/v2
      kind: HorizontalPodAutoscaler
      metadata: {name: app}
      spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: app}, minReplicas: 2, maxReplicas: 4, behavior: {scaleDown: {stabilizationWindowSeconds: 0}}, metrics: [{type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 80}}}]}
  show: [get hpa]
  ask: ns/NAMESPACE
  healthy: true
