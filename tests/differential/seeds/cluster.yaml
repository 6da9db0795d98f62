# Cluster objects, limits and access control.
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {pod-security.kubernetes.io/enforce: baseline}}
spec: {finalizers: [example.com/keep]}
status: {phase: Active}
---
apiVersion: v1
kind: Node
metadata: {name: node}
spec: {providerID: "test://node", unschedulable: true, taints: [{key: gpu, value: a, effect: NoSchedule}]}
status: {capacity: {cpu: 2, pods: 10}, addresses: [{type: Hostname, address: localhost}]}
---
apiVersion: v1
kind: Event
metadata: {name: old}
involvedObject: {kind: Node, name: node}
eventTime: "2100-01-01T00:00:00.000000Z"
reportingComponent: example.com/test
reportingInstance: a
action: Start
reason: Started
message: It started.
type: Normal
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: new}
regarding: {kind: Node, name: node}
eventTime: "2100-01-01T00:00:00.000000Z"
series: {count: 2, lastObservedTime: "2100-01-01T00:00:01.000000Z"}
reportingController: example.com/test
reportingInstance: a
action: Start
reason: Started
note: It started.
type: Normal
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: leader}
spec: {holderIdentity: a, leaseDurationSeconds: 15, leaseTransitions: 1, renewTime: "2026-01-01T00:00:00.000000Z"}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: batch}
value: 100
globalDefault: false
preemptionPolicy: Never
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: sandbox}
handler: runsc
overhead: {podFixed: {cpu: 100m}}
scheduling: {nodeSelector: {pool: a}, tolerations: [{key: sandbox, operator: Exists}]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: limits}
spec:
  hard: {pods: 10, requests.memory: 1Gi}
  scopes: [NotTerminating]
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}
---
apiVersion: v1
kind: LimitRange
metadata: {name: limits}
spec:
  limits:
  - {type: Container, min: {cpu: 100m}, default: {cpu: 1}, max: {cpu: 2}, maxLimitRequestRatio: {cpu: 4}}
  - {type: PersistentVolumeClaim, max: {storage: 1Gi}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: robot}
automountServiceAccountToken: false
imagePullSecrets: [{name: login}]
secrets: [{name: token}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader}
rules: [{apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: health}
rules: [{nonResourceURLs: [/healthz], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: aggregated}
aggregationRule: {clusterRoleSelectors: [{matchLabels: {aggregate: here}}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: kim}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: health}
roleRef: {kind: ClusterRole, name: health}
subjects: [{kind: ServiceAccount, name: robot, namespace: shop}]
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: kim}
spec:
  signerName: example.com/signer
  expirationSeconds: 3600
  usages: [client auth]
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTk1FRUNBUUF3RGpFTU1Bb0dBMVVFQXd3RGEybHRNQ293QlFZREsyVndBeUVBMVB0QzdVSms4bjZVY1JEQwo3WGx1MFl2Ym9sM1d1cW5PM2JXU2xpQnBROVdnQURBRkJnTXJaWEFEUVFBODFPY2R3L1d4SjZVNUgwWXJEdm9rCnRDU0lVSWxkY25xS2RaODRVWVVLY0JBT1lHSml3enlrVUNlbTU5bFdQM3oveEVJalF1Vk05cVhSMDRNVG50RUoKLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: batch}
spec: {priorityLevelConfiguration: {name: batch}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: batch}
spec: {type: Limited, limited: {limitResponse: {type: Reject}}}
