# Extensions of the API. The webhooks and policies match no served resource, so that no other seed depends on them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: check}
webhooks:
- name: check.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Ignore
  matchPolicy: Exact
  timeoutSeconds: 5
  clientConfig: {service: {namespace: absent, name: absent, path: /check, port: 8443}}
  rules: [{apiGroups: [absent.test], apiVersions: ["*"], operations: [CREATE], resources: [things], scope: Cluster}]
  objectSelector: {matchLabels: {app: web}}
  matchConditions: [{name: named, expression: "object.metadata.name != ''"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: stamp}
webhooks:
- name: stamp.example.com
  admissionReviewVersions: [v1]
  sideEffects: NoneOnDryRun
  reinvocationPolicy: IfNeeded
  clientConfig: {url: "https://127.0.0.1:1/stamp"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: few}
spec:
  failurePolicy: Ignore
  matchConstraints: {resourceRules: [{apiGroups: [absent.test], apiVersions: [v1], operations: [CREATE], resources: [things]}]}
  variables: [{name: count, expression: object.spec.count}]
  validations: [{expression: variables.count < 5, message: too many, reason: Invalid}]
  auditAnnotations: [{key: count, valueExpression: string(variables.count)}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: few}
spec:
  policyName: few
  validationActions: [Deny]
  paramRef: {name: settings, parameterNotFoundAction: Deny}
  matchResources: {namespaceSelector: {matchLabels: {team: a}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: few}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: IfNeeded
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints: {resourceRules: [{apiGroups: [absent.test], apiVersions: [v1], operations: [CREATE], resources: [things]}]}
  matchConditions: [{name: many, expression: object.spec.count > 5}]
  variables: [{name: count, expression: object.spec.count}]
  mutations:
  - {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{spec: Object.spec{count: 5}}"}}
  - {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/spec/was', value: variables.count}]"}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: few}
spec:
  policyName: few
  paramRef: {name: settings, parameterNotFoundAction: Deny}
  matchResources: {resourceRules: [{apiGroups: [absent.test], apiVersions: [v1], operations: [CREATE], resources: [things]}]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.extension.test}
spec:
  group: extension.test
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 10
  # Without a Service, neither server opens a connection.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: boats, kind: Boat, shortNames: [bt], categories: [fleet]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.crew, statusReplicasPath: .status.crew}}
    additionalPrinterColumns: [{name: Crew, type: integer, jsonPath: .spec.crew}]
    selectableFields: [{jsonPath: .spec.color}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: self.crew < 100, message: too many}]
            properties:
              crew: {type: integer, minimum: 0, default: 1}
              color: {type: string, pattern: "^[a-z]+$", maxLength: 10}
              trip: {type: string, format: duration}
              cargo: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
              ports:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items: {type: object, required: [name], properties: {name: {type: string}}}
---
apiVersion: example.com/v1
kind: Boat
metadata: {name: dory}
spec: {crew: 2, color: red, trip: 1h, ports: [{name: home}]}
---
apiVersion: example.com/v1
kind: Boat
metadata: {name: misspelt}
spec: {cargo: {apiVersion: v1, kind: ConfigMap, metadata: {name: load, lables: {a: b}}}}
