apiVersion: v1
kind: Namespace
metadata: {name: old}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: old}
data: {text: "grüße\n\t\"quoted\"", empty: ""}
binaryData: {bytes: AP8B}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: deleted, namespace: old}
---
apiVersion: v1
kind: Secret
metadata: {name: password, namespace: old}
stringData: {password: throwaway}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: robot, namespace: old}
---
apiVersion: v1
kind: Pod
metadata: {name: alone, namespace: old}
spec: {containers: [{name: main, image: "example:1"}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: old}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: main, image: "example:1", env: [{name: A, value: b}], resources: {requests: {cpu: 100m, memory: 64Mi}}}]}}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: set, namespace: old}
spec:
  replicas: 2
  selector: {matchLabels: {app: set}}
  template: {metadata: {labels: {app: set}}, spec: {containers: [{name: main, image: "example:1", env: [{name: A, value: b}], resources: {requests: {cpu: 100m, memory: 64Mi}}}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: old}
spec:
  replicas: 1
  serviceName: db
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: main, image: "example:1", env: [{name: A, value: b}], resources: {requests: {cpu: 100m, memory: 64Mi}}}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: daemon, namespace: old}
spec:
  selector: {matchLabels: {app: daemon}}
  template: {metadata: {labels: {app: daemon}}, spec: {containers: [{name: main, image: "example:1", env: [{name: A, value: b}], resources: {requests: {cpu: 100m, memory: 64Mi}}}]}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: legacy, namespace: old}
spec:
  template: {metadata: {labels: {app: legacy}}, spec: {containers: [{name: main, image: "example:1", env: [{name: A, value: b}], resources: {requests: {cpu: 100m, memory: 64Mi}}}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once, namespace: old}
spec:
  template: {metadata: {labels: {app: once}}, spec: {restartPolicy: Never, containers: [{name: main, image: "example:1", env: [{name: A, value: b}], resources: {requests: {cpu: 100m, memory: 64Mi}}}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: old}
spec:
  schedule: "0 3 * * *"
  suspend: true
  jobTemplate:
    spec:
      template: {metadata: {labels: {app: nightly}}, spec: {restartPolicy: Never, containers: [{name: main, image: "example:1", env: [{name: A, value: b}], resources: {requests: {cpu: 100m, memory: 64Mi}}}]}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: old}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: old}
spec: {rules: [{host: web.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: other}
spec: {controller: example.test/other}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny, namespace: old}
spec: {podSelector: {}, policyTypes: [Ingress]}
---
apiVersion: v1
kind: Node
metadata: {name: absent}
spec: {unschedulable: true}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /srv/disk}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: old}
spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: manual}
provisioner: kubernetes.io/no-provisioner
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: quota, namespace: old}
spec: {hard: {pods: "100"}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: limits, namespace: old}
spec: {limits: [{type: Container, max: {memory: 1Gi}}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: old}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, namespace: old}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, maxReplicas: 4}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: lock, namespace: old}
spec: {holderIdentity: robot}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader, namespace: old}
rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader, namespace: old}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: robot}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: none}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: none}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {kind: Boat, plural: boats}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
---
apiVersion: example.test/v1
kind: Boat
metadata: {name: dinghy, namespace: old}
spec: {length: 2.5, crew: [ann]}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: template, namespace: old}
template: {spec: {containers: [{name: main, image: app}]}}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: old}
handler: runc
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: named}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [example.test], apiVersions: [v1], operations: [CREATE], resources: [boats]}]}
  validations: [{expression: "object.metadata.name != 'wreck'"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: named}
spec: {policyName: named, validationActions: [Deny]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: crewed}
spec:
  reinvocationPolicy: Never
  matchConstraints: {resourceRules: [{apiGroups: [example.test], apiVersions: [v1], operations: [CREATE], resources: [boats]}]}
  mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/spec/crew', value: ['ann']}]"}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: crewed}
spec: {policyName: crewed}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.absent.example.test}
spec: {group: absent.example.test, version: v1, groupPriorityMinimum: 10, versionPriority: 10, insecureSkipTLSVerify: true, service: {name: absent, namespace: old}}
