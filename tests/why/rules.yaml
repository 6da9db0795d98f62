# A case for each rule that the other files do not reach, in the format of cases.yaml. They were written with the rules,
# so they say nothing about how well the rules generalize.
always-pulled:
  container: {imagePullPolicy: Always, image: "127.0.0.1:1/loaded:1"}
  expect: ImagePullFailing Deployment/app POD.containers[0].imagePullPolicy
pull-secret-type:
  secrets: {login: {user: ann}}
  pod: {imagePullSecrets: [{name: login}]}
  container: {image: "127.0.0.1:1/absent:1"}
  expect: ImagePullFailing Deployment/app POD.containers[0].image
  says: has the type Opaque
former-image:
  then: ["set image deploy/app main=127.0.0.1:1/absent:2"]
  expect: ImagePullFailing Deployment/app POD.containers[0].image
one-word:
  container: {command: [sleep 999]}
  expect: BadCommand Deployment/app POD.containers[0].command
split-script:
  container: {command: [sh, -c, sleep, "999"]}
  expect: perhaps BadCommand Deployment/app POD.containers[0].command
no-interpreter:
  configMaps: {v: {run: "#!/bin/bash\nsleep 999\n"}}
  pod: &config {volumes: [{name: v, configMap: {name: v, defaultMode: 493}}]}
  container: {command: [/v/run], volumeMounts: &v [{name: v, mountPath: /v}]}
  expect: BadCommand Deployment/app POD.containers[0].command
bad-argument:
  container: {command: [sleep, forever]}
  expect: CrashLoop Deployment/app POD.containers[0]
finishes:
  script: echo done
  expect: CrashLoop Deployment/app POD.containers[0].command
tiny-memory:
  container: {resources: {limits: {memory: "512"}}}
  expect: OutOfMemory Deployment/app POD.containers[0].resources.limits.memory
  says: the unit
default-memory:
  objects: [{apiVersion: v1, kind: LimitRange, metadata: {name: defaults}, spec: {limits: [{type: Container, default: {memory: 20Mi}}]}}]
  script: sleep 1; exec dd if=/dev/zero of=/dev/null bs=24M count=1
  expect: OutOfMemory Deployment/app POD.containers[0].resources.limits.memory
  says: LimitRange defaults
hook-fails:
  container: {lifecycle: {postStart: {exec: {command: [sh, -c, exit 1]}}}}
  expect: HookFailing Deployment/app POD.containers[0].lifecycle.postStart
short-startup:
  script: sleep 20; HTTPD
  container: {startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 3}}
  expect: StartupProbeFailing Deployment/app POD.containers[0].startupProbe
probe-login:
  script: echo /:a:b > /users; HTTPD -c /users
  container: {readinessProbe: {httpGet: {port: 8080, path: /hostname}}}
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.httpGet.path
  says: no login
probe-scheme:
  container: {readinessProbe: {httpGet: {port: 8080, path: /hostname, scheme: HTTPS}}}
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.httpGet.scheme
probe-host:
  container: {readinessProbe: {tcpSocket: {port: 1, host: 127.0.0.1}}}
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.tcpSocket.host
probe-late:
  container: {readinessProbe: {tcpSocket: {port: 8080}, initialDelaySeconds: 5000}}
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.initialDelaySeconds
directory-on-file:
  configMaps: {v: {busybox: a}}
  pod: *config
  container: {volumeMounts: [{name: v, mountPath: /bin/busybox}]}
  expect: WrongMount Deployment/app POD.containers[0].volumeMounts[0].subPath
key-name:
  configMaps: &file {v: {app.conf: a}}
  pod: *config
  container: {volumeMounts: *v}
  script: cat /v/App.conf && HTTPD
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts[0].mountPath
never-mounted:
  configMaps: *file
  pod: *config
  script: cat /v/app.conf && HTTPD
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts
written-elsewhere:
  pod:
    volumes: &empty [{name: v, emptyDir: {}}]
    initContainers: [{name: render, image: BUSYBOX, command: [sh, -c, "echo > /site.conf"], volumeMounts: *v}]
  container: {volumeMounts: *v}
  script: cat /v/site.conf && HTTPD
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts
empty-host-path:
  pod: {volumes: &host [{name: v, hostPath: {path: TEMP_DIR/NAMESPACE, type: DirectoryOrCreate}}]}
  container: {volumeMounts: *v}
  script: cat /v/model.bin && HTTPD
  expect: perhaps WrongMount Deployment/app POD.containers[0].volumeMounts[0].mountPath
host-path-owner:
  pod: {volumes: *host, securityContext: {runAsUser: 1000, fsGroup: 1000}}
  container: {volumeMounts: *v}
  script: touch /v/data && HTTPD
  expect: perhaps PermissionDenied Deployment/app POD.securityContext.runAsUser
written-by-root:
  pod: {volumes: *empty, initContainers: [{name: setup, image: BUSYBOX, command: [sh, -c, "mkdir /v/data"], volumeMounts: *v}]}
  container: {volumeMounts: *v, securityContext: {runAsUser: 1000}}
  script: touch /v/data/a && HTTPD
  expect: perhaps PermissionDenied Deployment/app POD.containers[0].securityContext.runAsUser
  says: may belong to another user
image-owner:
  pod: {securityContext: {runAsUser: 1000}}
  script: touch /etc/pid && HTTPD
  expect: perhaps PermissionDenied Deployment/app POD.securityContext.runAsUser
key-too-open:
  configMaps: *file
  pod: *config
  container: {volumeMounts: *v}
  script: "[ $(stat -Lc %a /v/app.conf) = 400 ] && HTTPD; echo \"Permissions for '/v/app.conf' are too open.\"; exit 1"
  expect: perhaps PermissionDenied Deployment/app POD.volumes[0].configMap.defaultMode
bad-file:
  configMaps: {v: {app.conf: "if then"}}
  pod: *config
  container: {volumeMounts: *v}
  script: sh /v/app.conf && HTTPD
  expect: perhaps BadConfigFile ConfigMap/v data.app.conf
optional-key:
  configMaps: {v: {db-name: a}}
  container: {env: [{name: DB_NAME, valueFrom: {configMapKeyRef: {name: v, key: db_name, optional: true}}}]}
  script: &needs set -u; echo $DB_NAME; HTTPD
  expect: perhaps KeyMissing Deployment/app POD.containers[0].env[0].valueFrom.configMapKeyRef.key
file-as-variable:
  configMaps: {v: {app.env: "DB_NAME=a\nMODE=b\n"}}
  container: &all {envFrom: [{configMapRef: {name: v}}]}
  script: *needs
  expect: perhaps VariableMissing ConfigMap/v data.app.env
unread-config:
  configMaps: {v: {DB_NAME: a}}
  script: *needs
  expect: perhaps VariableMissing Deployment/app POD.containers[0].env
  says: ConfigMap v has that key
overridden:
  configMaps: {v: {PAUSE: "999"}}
  container: {envFrom: [{configMapRef: {name: v}}], env: [{name: PAUSE, value: long}]}
  script: sleep $PAUSE
  expect: perhaps BadVariable Deployment/app POD.containers[0].env[0].value
  says: overrides
other-password:
  secrets: {client: {PASSWORD: rose-1}, server: {PASSWORD: tulip-2}}
  workloads: &guarded {db: {service: {}, container: {envFrom: [{secretRef: {name: server}}]}, script: 'echo /:a:$PASSWORD > /users; HTTPD -c /users'}}
  container: {envFrom: [{secretRef: {name: client}}]}
  script: &login wget -qO- http://a:$PASSWORD@db/hostname && HTTPD
  expect: perhaps WrongCredentials Secret/client data.PASSWORD
  says: has another password
rotated-password:
  secrets: {server: {PASSWORD: tulip-2}}
  workloads: *guarded
  container: {envFrom: [{secretRef: {name: server}}]}
  script: *login
  steps: [rollout status deploy/db, 'patch secret server -p {"stringData":{"PASSWORD":"rose-1"}}', delete pod -l app=app]
  expect: StaleConfiguration Deployment/db
other-namespace:
  workloads: {ledger: {namespace: NAMESPACE-b, service: {}}}
  container: {env: [{name: URL, value: "http://ledger/hostname"}]}
  script: &get wget -qO- $URL && HTTPD
  expect: NotFound Deployment/app POD.containers[0].env[0].value
headless-port:
  workloads: {db: {service: {clusterIP: None}}}
  container: &db {env: [{name: URL, value: "http://db:80/hostname"}]}
  script: *get
  expect: CrashLoop Deployment/app POD.containers[0]
host-alias:
  pod: {hostAliases: [{ip: 127.0.0.9, hostnames: [db]}]}
  container: *db
  script: *get
  expect: perhaps WrongAddress Deployment/app POD.hostAliases
retrying-client:
  configMaps: {v: {URL: "http://db:8080/hostname"}}
  workloads: {db: {service: {}}}
  container: *all
  script: while sleep 3; do timeout 2 busybox wget -qO- $URL || echo connection timed out; done
  expect: WrongServicePort Service/db spec.ports
silent-wait:
  pod: {initContainers: [{name: wait, image: BUSYBOX, command: [sh, -c, "until nc -w1 db 80 2>/dev/null; do sleep 3; done"]}]}
  workloads: {db: {replicas: 0, service: {}}}
  expect: ScaledToZero Deployment/db spec.replicas
ordered-peers:
  kind: StatefulSet
  replicas: 2
  service: {clusterIP: None}
  container: {env: [{name: URL, value: "http://app-1.app:8080/"}], readinessProbe: {tcpSocket: {port: 8080}}}
  script: *get
  ask: sts/app
  expect: RolloutStuck StatefulSet/app spec.podManagementPolicy
stuck-on-old-pod:
  kind: StatefulSet
  container: {env: [{name: CODE, value: "1"}], readinessProbe: {tcpSocket: {port: 8080}}}
  script: '[ $CODE = 0 ] && HTTPD'
  steps: [{run: get pods, prints: CrashLoop}, 'patch sts app --type json -p [{"op":"replace","path":"/spec/template/spec/containers/0/env/0/value","value":"0"}]']
  ask: sts/app
  expect: RolloutStuck StatefulSet/app
one-pod-closed:
  kind: StatefulSet
  replicas: 2
  script: '[ $HOSTNAME = app-0 ] && HTTPD; sleep 999'
  service: {}
  ask: svc/app
  expect: NotAccepting Pod/app-1
no-listener:
  script: sleep 999
  service: {}
  ask: svc/app
  expect: NotAccepting Deployment/app POD.containers[0]
spare-port:
  service: {ports: [{name: web, port: 80, targetPort: 8080}, {name: metrics, port: 9090}]}
  ask: svc/app
  healthy: true
  after: 30
slow-response:
  script: mkdir /etc/cgi-bin; printf '#!/bin/sh\nsleep 4\n' > /etc/cgi-bin/index.cgi; chmod +x /etc/cgi-bin/*; HTTPD
  annotations: {gateway.skiff.io/response-timeout: 1s}
  service: {}
  ingress: {}
  requests: ["http://NAMESPACE.test/"]
  ask: ingress/app
  expect: RouteFailing Ingress/app
  says: timeout
closed-route:
  annotations: {nginx.ingress.kubernetes.io/auth-url: "http://127.0.0.1:1/"}
  service: {}
  ingress: {}
  ask: ingress/app
  expect: NotHonoured Ingress/app metadata.annotations
  severity: critical
long-grace:
  spec: {strategy: {type: Recreate}}
  pod: {terminationGracePeriodSeconds: 3600}
  script: trap "" TERM; sleep 200
  then: [rollout restart deploy/app]
  expect: Terminating Deployment/app POD.terminationGracePeriodSeconds
