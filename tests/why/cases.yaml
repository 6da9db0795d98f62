# The failures that `skiff why` must explain. Each case runs twice, in namespaces of its own: `<<a|b>>` is `a` in the
# healthy twin and `b` in the broken one. In the other files, only cases with such a choice have a twin.
# The nodes have the labels role=main, second and spare. The first two have pool=work, and the third is cordoned.
#
# Objects. A case has a Deployment `app` on the node main, which serves /hostname on port 8080.
#   kind, script, container, sidecars, pod, labels, replicas, spec: change that workload; `replicas: -1` leaves it out
#   service, ingress: the spec of a Service or an Ingress `app`, merged into a working one for the host NAMESPACE.test
#   annotations: those of the Ingress
#   workloads: further workloads by name, with the fields above and `namespace`
#   configMaps, secrets, claims, policies: data or specs by name
#   certificates: TLS Secrets by name, with `hosts` and optionally `days` left, `matchingKey` and `namespace`
#   objects: further objects, created first
#
# Actions
#   steps: in order, each one of: a command, repeated until it succeeds; {run: COMMAND, prints: TEXT}, repeated until it
#     does; {asPod: COMMAND, code: N}, with the pod's token; {apply: OBJECTS}, without `app` unless it has `replicas`;
#     {wait: SECONDS}
#   then: steps that follow once the case has been healthy; a twin leaves them out
#   requests: URLs that are requested through the gateway from then on
#   after: seconds from the last step to the first question; by default 0 with `expect`, 60 with `healthy`, otherwise 30
#
# Checks. `skiff status` must agree with the answer, and a tested repair must make the object healthy.
#   ask, from: the object, by default deploy/app; a label of the pod for --from
#   healthy: the verdict must be healthy or, without a twin, only in doubt: unverified for what the program prints or answers
#   doubted: it must be in doubt
#   expect: the cause, the object and the field; `POD` stands for spec.template.spec. Without it, any lasting cause passes
#   says, severity: words that the output must contain; the severity of the first problem
#   repair, next: a `tested` or `untested` repair must be offered; the cause that may remain after it
#   viewer: a user with the role view is not told "healthy", gets `cause`, and does not see the text in `hides`
#   source, truth, show: for the report: the origin, the true cause, and commands whose output shows it
#
# Placeholders: NAMESPACE, BUSYBOX (the image), HTTPD (the default script), SPARE (that node's name), ALL_CPU (of one
# node), TEMP_DIR and FREE_PORT.
image:
  container: {image: "<<BUSYBOX|127.0.0.1:1/absent:1>>"}
  expect: ImagePullFailing Deployment/app POD.containers[0].image
architecture:
  objects: # The ELF header of a program for PA-RISC.
    - {apiVersion: v1, kind: ConfigMap, metadata: {name: bin}, binaryData: {app: f0VMRgIBAQAAAAAAAAAAAAIADwABAAAA}}
  pod: {volumes: [{name: bin, configMap: {name: bin, defaultMode: 493}}]}
  container: {command: [<<sleep|/opt/app>>, "999"], volumeMounts: [{name: bin, mountPath: /opt}]}
  expect: WrongArchitecture Deployment/app POD.containers[0].image
command:
  container: {command: [<<sleep|slep>>, "999"]}
  expect: BadCommand Deployment/app POD.containers[0].command
secret:
  viewer: {cause: SecretMissing, hides: skiff-admin}
  objects: [{apiVersion: v1, kind: Secret, metadata: {name: db}}]
  container: {envFrom: [{secretRef: {name: <<db|bd>>}}]}
  expect: SecretMissing Deployment/app POD.containers[0].envFrom[0].secretRef.name
config:
  objects: [&config {apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {mode: fast}}]
  pod: {volumes: [{name: v, configMap: {name: <<settings|setings>>}}]}
  container: {volumeMounts: [{name: v, mountPath: /v}]}
  expect: ConfigMapMissing Deployment/app POD.volumes[0].configMap.name
key:
  objects: [*config]
  container: {env: [{name: MODE, valueFrom: {configMapKeyRef: {name: settings, key: <<mode|MODE>>}}}]}
  expect: KeyMissing Deployment/app POD.containers[0].env[0].valueFrom.configMapKeyRef.key
  says: "Its keys: mode"
init-crash:
  pod: {initContainers: [{name: migrate, image: BUSYBOX, command: [sh, -c, "echo no schema; exit <<0|1>>"]}]}
  expect: InitContainerFailing Deployment/app POD.initContainers[0]
  says: "| no schema"
init-hang:
  pod: {initContainers: [{name: wait, image: BUSYBOX, command: [sleep, "<<0|999>>"]}]}
  expect: InitContainerRunning Deployment/app POD.initContainers[0]
crash:
  script: echo index out of range; <<sleep 999|exit 3>>
  expect: CrashLoop Deployment/app POD.containers[0]
  says: "| index out of range"
memory:
  script: x=0123456789; for i in $(busybox seq <<2|24>>); do x=$x$x; done; sleep 999
  container: {resources: {limits: {memory: 24Mi}}}
  expect: OutOfMemory Deployment/app POD.containers[0].resources.limits.memory
readiness:
  container: {readinessProbe: {httpGet: {port: 8080, path: /<<hostname|healthz>>}, periodSeconds: 2}}
  service: {}
  ask: svc/app
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.httpGet.path
  says: "statuscode: 404"
readiness-port:
  container: {readinessProbe: {tcpSocket: {port: <<8080|80>>}, periodSeconds: 2}}
  expect: ReadinessProbeFailing Deployment/app POD.containers[0].readinessProbe.tcpSocket.port
liveness:
  container: {livenessProbe: {httpGet: {port: 8080, path: /<<hostname|healthz>>}, periodSeconds: 3, timeoutSeconds: 9}}
  expect: LivenessProbeFailing Deployment/app POD.containers[0].livenessProbe.httpGet.path
full:
  script: busybox dd if=/dev/zero of=/v/f bs=1M count=2 && sleep 999
  pod: {volumes: [{name: v, emptyDir: {medium: Memory, sizeLimit: <<8Mi|1Mi>>}}]}
  container: {volumeMounts: [{name: v, mountPath: /v}]}
  expect: VolumeFull Deployment/app POD.volumes[0].emptyDir.sizeLimit
job:
  replicas: -1
  objects:
    - apiVersion: batch/v1
      kind: Job
      metadata: {name: report}
      spec: {backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [{name: main, image: BUSYBOX, command: [sh, -c, "exit <<0|1>>"]}]}}}
  ask: job/report
  expect: JobFailed Job/report POD.containers[0]
variable:
  viewer: {cause: CrashLoop, hides: skiff-admin}
  script: '[ $MODE = fast ] && sleep 999'
  container: {env: [{name: MODE, value: fast}]}
  then: ['patch deploy app -p {"spec":{"template":{"spec":{"containers":[{"name":"main","env":[{"name":"MODE","value":"fats"}]}]}}}}']
  expect: perhaps BrokenByChange Deployment/app POD.containers[main].env[MODE].value
  says: '"fast" -> "fats"'
changed-config:
  objects: [*config]
  script: '[ $mode = fast ] && sleep 999'
  container: {envFrom: [{configMapRef: {name: settings}}]}
  then: ['patch cm settings -p {"data":{"mode":"fats"}}', rollout restart deploy/app]
  expect: perhaps BrokenByChange ConfigMap/settings data.mode
denied:
  steps: [{asPod: get pods, code: <<0|1>>}]
  objects:
    - apiVersion: rbac.authorization.k8s.io/v1
      kind: RoleBinding
      metadata: {name: view}
      roleRef: {kind: ClusterRole, name: view}
      subjects: [{kind: ServiceAccount, name: <<default|other>>, namespace: <<ok-|>>denied}]
  expect: ServiceAccountDenied Deployment/app POD.serviceAccountName
  says: may not list pods
requests:
  container: {resources: {requests: {memory: <<9Mi|9Ti>>}}}
  expect: RequestsTooLarge Deployment/app POD.containers[0].resources.requests.memory
  says: "GiB requested"
selector:
  pod: {nodeSelector: {role: <<main|gpu>>}}
  expect: NoMatchingNode Deployment/app POD.nodeSelector
anti-affinity:
  replicas: <<1|2>>
  pod: {affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: app}}}]}}}
  expect: PodAntiAffinity Deployment/app POD.affinity.podAntiAffinity
cordon:
  viewer: {cause: NodeCordoned, hides: SPARE}
  pod: {nodeSelector: {role: <<main|spare>>}}
  expect: NodeCordoned Node/SPARE spec.unschedulable
preempted:
  objects:
    - {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 100}
    - apiVersion: apps/v1
      kind: Deployment
      metadata: {name: urgent}
      spec:
        replicas: 0
        selector: {matchLabels: {app: urgent}}
        template:
          metadata: {labels: {app: urgent}}
          spec: {priorityClassName: high, nodeSelector: {role: main}, containers: [{name: main, image: BUSYBOX, resources: {requests: {cpu: "ALL_CPU"}}}]}
  container: {resources: {requests: {cpu: "<<0|100m>>"}}}
  then: [scale deploy/urgent --replicas 1]
  expect: Preempted Deployment/app POD.priorityClassName
  says: by pod preempted/urgent-
quota:
  objects: [{apiVersion: v1, kind: ResourceQuota, metadata: {name: small}, spec: {hard: {pods: "<<1|0>>"}}}]
  expect: QuotaExceeded ResourceQuota/small spec.hard.pods
claim:
  objects: [{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  pod: {volumes: [{name: v, persistentVolumeClaim: {claimName: <<data|date>>}}]}
  expect: ClaimMissing Deployment/app POD.volumes[0].persistentVolumeClaim.claimName
class:
  objects: [{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: <<local|gp3>>, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  pod: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}
  expect: StorageClassMissing PersistentVolumeClaim/data spec.storageClassName
selects-nothing:
  service: {selector: {app: <<app|ap>>}}
  ask: svc/app
  expect: SelectorMatchesNothing Service/app spec.selector
  says: with app=app
target-port:
  service: {ports: [{port: 80, targetPort: <<8080|80>>}]}
  ingress: {}
  ask: ingress/app
  expect: WrongTargetPort Service/app spec.ports[0].targetPort
  says: ":8080."
port-name:
  service: {ports: [{port: 80, targetPort: <<http|web>>}]}
  ask: svc/app
  expect: UnknownPortName Service/app spec.ports[0].targetPort
loopback:
  script: exec busybox httpd -f -p <<0.0.0.0|127.0.0.1>>:8080
  service: {}
  ask: svc/app
  expect: ListensOnLoopback Deployment/app POD.containers[0]
service-deleted:
  service: {}
  ingress: {}
  then: [delete svc app]
  ask: ingress/app
  expect: ServiceMissing Ingress/app spec.rules[0].http.paths[0].backend.service.name
  says: deleted Service service-deleted/app
dependency:
  objects: [{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {<<clusterIP: None, |>>selector: {app: db}, ports: [{port: 80}]}}]
  script: <<sleep 999|busybox wget http://db.dependency.svc.cluster.local/>>
  expect: SelectorMatchesNothing Service/db spec.selector
dependency-port:
  objects: [{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {<<clusterIP: None, |>>ports: [{port: 80}]}}]
  script: <<sleep 999|echo dial tcp db:81 connection refused; exit 1>>
  expect: WrongServicePort Service/db spec.ports
crlf:
  objects: [{apiVersion: v1, kind: ConfigMap, metadata: {name: bin}, data: {start: "#!/bin/sh<<|\r>>\nsleep 999\n"}}]
  pod: {volumes: [{name: bin, configMap: {name: bin, defaultMode: 493}}]}
  container: {command: [/opt/start], volumeMounts: [{name: bin, mountPath: /opt}]}
  expect: BadCommand ConfigMap/bin data.start
read-only:
  script: echo > /pid && sleep 999
  container: {securityContext: {readOnlyRootFilesystem: <<false|true>>}}
  expect: ReadOnlyFileSystem Deployment/app POD.containers[0].securityContext.readOnlyRootFilesystem
next-pod:
  objects: [*config]
  container: {envFrom: [{configMapRef: {name: settings}}]}
  then: [delete configmap settings]
  expect: ConfigMapMissing Deployment/app POD.containers[0].envFrom[0].configMapRef.name
zero:
  replicas: <<1|0>>
  service: {}
  ask: svc/app
  expect: ScaledToZero Deployment/app spec.replicas
policy:
  objects: [{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web}, spec: {podSelector: {}, ingress: [{ports: [{port: <<8080|80>>}]}]}}]
  service: {}
  ask: svc/app
  expect: BlockedByNetworkPolicy NetworkPolicy/web spec.ingress
dns-policy:
  pod: {dnsPolicy: <<ClusterFirst|Default>>}
  container: {env: [{name: PEER, value: "http://app"}]}
  service: {}
  expect: WrongDnsPolicy Deployment/app POD.dnsPolicy
ingress-class:
  service: {}
  ingress: {ingressClassName: <<skiff|alb>>}
  ask: ingress/app
  expect: WrongIngressClass Ingress/app spec.ingressClassName
autoscaler:
  objects:
    - apiVersion: autoscaling/v2
      kind: HorizontalPodAutoscaler
      metadata: {name: app}
      spec:
        scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: app}
        maxReplicas: 2
        metrics: [{type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 90}}}]
  container: {resources: {<<requests: {memory: 64Mi}|>>}}
  ask: hpa/app
  expect: AutoscalerCannotScale Deployment/app POD.containers[0].resources.requests.memory
webhook:
  viewer: {cause: WebhookUnavailable, hides: WebhookConfiguration}
  objects:
    - apiVersion: admissionregistration.k8s.io/v1
      kind: ValidatingWebhookConfiguration
      metadata: {name: <<ok-|>>guard}
      webhooks:
        - name: guard.example.com
          admissionReviewVersions: [v1]
          sideEffects: None
          namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: <<other|webhook>>}}
          rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]
          clientConfig: {service: {namespace: default, name: guard}}
  expect: WebhookUnavailable ValidatingWebhookConfiguration/guard webhooks[0].clientConfig.service
finalizer:
  replicas: -1
  objects: [{apiVersion: v1, kind: ConfigMap, metadata: {name: held, finalizers: [example.com/hold]}}]
  then: [delete ns finalizer --wait=false]
  ask: ns/<<ok-|>>finalizer
  expect: Finalizer ConfigMap/held metadata.finalizers
