# An object of every kind that no controller creates, with zeros, empty lists and non-canonical quantities.
apiVersion: v1
kind: List
shared:
- &a {name: a}
- &selector {matchLabels: {app: a}}
- &pod {containers: [{name: c, image: i, env: [], resources: {limits: {cpu: 1}, requests: {cpu: 0.5, memory: 1024Mi}}}], hostPID: false}
- &template {metadata: {labels: {app: a}, creationTimestamp: null}, spec: *pod}
- &workload {selector: *selector, template: *template, minReadySeconds: 0}
- &job {completions: 1, completionMode: Indexed, template: {spec: {<<: *pod, restartPolicy: Never}}}
- &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1024Mi}}}
- &rules [{apiGroups: [none.test], apiVersions: [v1], operations: [CREATE], resources: [things]}]
- &hooks [{name: a.b.test, rules: *rules, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://127.0.0.1:1"}}]
- &rbac {apiVersion: rbac.authorization.k8s.io/v1, metadata: *a}
- &binding {<<: *rbac, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: a}, subjects: [{kind: User, name: a}]}
- &admission {apiVersion: admissionregistration.k8s.io/v1, metadata: *a}
- &network {apiVersion: networking.k8s.io/v1, metadata: *a}
- &apps {apiVersion: apps/v1, metadata: *a}
- &core {apiVersion: v1, metadata: *a}
items:
- {<<: *core, kind: Namespace}
- {<<: *core, kind: Node, spec: {unschedulable: false}}
- {<<: *core, kind: Pod, spec: *pod}
- {<<: *core, kind: PodTemplate, template: *template}
- {<<: *core, kind: ConfigMap, data: {}}
- {<<: *core, kind: Secret, stringData: {a: b}}
- {<<: *core, kind: ServiceAccount, secrets: []}
- {<<: *core, kind: Service, spec: {type: NodePort, clusterIP: "", selector: {app: a}, ports: [{port: 80}]}}
- {<<: *core, kind: LimitRange, spec: {limits: [{type: Container, max: {cpu: 2}}]}}
- {<<: *core, kind: ResourceQuota, spec: {hard: {pods: 1000, requests.memory: 1024Gi}}}
- {<<: *core, kind: ReplicationController, spec: {template: *template}}
- {<<: *core, kind: PersistentVolume, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /a}}}
- {<<: *core, kind: PersistentVolumeClaim, spec: *claim}
- {<<: *apps, kind: Deployment, spec: *workload}
- {<<: *apps, kind: DaemonSet, spec: *workload}
- {<<: *apps, kind: StatefulSet, spec: {<<: *workload, volumeClaimTemplates: [{metadata: *a, spec: *claim}]}}
- {apiVersion: batch/v1, kind: Job, metadata: *a, spec: *job}
- {apiVersion: batch/v1, kind: CronJob, metadata: *a, spec: {schedule: "@every 48h", jobTemplate: {spec: *job}}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: *a
  spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}}
- {<<: *admission, kind: MutatingWebhookConfiguration, webhooks: *hooks}
- {<<: *admission, kind: ValidatingWebhookConfiguration, webhooks: *hooks}
- <<: *admission
  kind: MutatingAdmissionPolicy
  spec: {matchConstraints: {resourceRules: *rules}, reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[]"}}]}
- {<<: *admission, kind: MutatingAdmissionPolicyBinding, spec: {policyName: a}}
- {<<: *admission, kind: ValidatingAdmissionPolicy, spec: {matchConstraints: {resourceRules: *rules}, validations: [{expression: "true"}]}}
- {<<: *admission, kind: ValidatingAdmissionPolicyBinding, spec: {policyName: a, validationActions: [Deny]}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: samples.unchanged.test}
  spec:
    group: unchanged.test
    scope: Namespaced
    names: {kind: Sample, plural: samples}
    versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer, default: 0}}}}}}
- {apiVersion: unchanged.test/v1, kind: Sample, metadata: *a, spec: {}}
- apiVersion: apiregistration.k8s.io/v1
  kind: APIService
  metadata: {name: v1.extension.test}
  spec: {group: extension.test, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: shop, name: none}}
- apiVersion: certificates.k8s.io/v1
  kind: CertificateSigningRequest
  metadata: *a
  spec:
    signerName: kubernetes.io/kube-apiserver-client
    usages: [client auth]
    request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlIR01HNENBUUF3RERFS01BZ0dBMVVFQXd3QllUQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQQpCSnBHVjlXbWpRV2tTcWIzY2VNc2RsWmpSbFJzRHlQMzN2MFlmRXU5TGpnOEtRY0c3SHNGQm1uZUt6cldjUWhrCkxMWVN2QlF0UTJuREh3cFhkUkNjRjFpZ0FEQUtCZ2dxaGtqT1BRUURBZ05JQURCRkFpRUFrc09mV2R3dTFXUnQKM01PUmppNGZUd3lTQXhwUS9FbWw0RnRqY2JDa1VQSUNJRnYyZ3hRajVranU4MXBXdVJYbE1vN2h1ajU1a2ovVwpTMlJCQ0lmOWJ1b0QKLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
- {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: *a, spec: {leaseTransitions: 0}}
- {<<: *network, kind: Ingress, spec: {defaultBackend: {service: {name: a, port: {number: 80}}}}}
- {<<: *network, kind: IngressClass, spec: {controller: a.test/a}}
- {<<: *network, kind: NetworkPolicy, spec: {podSelector: {}, ingress: []}}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: *a, handler: runc}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: *a, spec: {selector: *selector, minAvailable: 0}}
- {<<: *rbac, kind: ClusterRole, aggregationRule: {clusterRoleSelectors: [*selector]}}
- {<<: *rbac, kind: Role, rules: []}
- {<<: *binding, kind: ClusterRoleBinding}
- {<<: *binding, kind: RoleBinding}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: *a, value: 0, globalDefault: false}
- {apiVersion: scheduling.k8s.io/v1beta1, kind: PodGroup, metadata: *a, spec: {schedulingPolicy: {gang: {minCount: 1}}}}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: *a, provisioner: skiff.io/local, parameters: {}}
