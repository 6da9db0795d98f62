# The intended differences between Skiff and kube-apiserver. docs/compatibility.md is generated from each `text`.
# `lines` match the last column of the test's report; `*` stands for any text.
- text: >-
    CSI and flow control objects, block claims and a claim's `dataSource` are refused. ServiceCIDRs and IPAddresses are read-only.
  lines:
  - only Skiff refuses 405 * are read-only*
  - only Skiff refuses *Skiff does not run CSI drivers*
  - only Skiff refuses *Skiff does not use API Priority and Fairness*
  - 'only Skiff refuses *spec.volumeMode: Unsupported value: "Block"*'
  - "only Skiff refuses *spec.dataSource*: Forbidden: not supported*"
- text: >-
    These values, which cannot work, are refused: a name over 253 bytes, an invalid label in a `jobTemplate`, an
    EndpointSlice's port out of range, a relative path in a PersistentVolume, a resource metric other than CPU and memory, and a
    change to a workload after which nodes would refuse its pods.
  lines:
  - "only Skiff refuses *spec.template: Forbidden: *the pod will not start*"
  - "only Skiff refuses *.name: Invalid value: *: must be no more than 253 bytes"
  - "only Skiff refuses CronJob spec.jobTemplate.metadata.labels: *"
  - "only Skiff refuses EndpointSlice ports[*].port: * must be between 1 and 65535, inclusive"
  - "only Skiff refuses PersistentVolume spec.*.path: * must be an absolute path*"
  - "only Skiff refuses HorizontalPodAutoscaler spec.metrics[*].resource.name: Unsupported value*"
- text: A pod's token volume is always named `kube-api-access-skiff`, and its token asks for a year. An update may omit the volume.
  lines:
  - 'stored Pod .spec.*.name: Kubernetes "kube-api-access-*", Skiff "kube-api-access-skiff"'
  - "stored Pod .spec.*.serviceAccountToken.expirationSeconds: Kubernetes 3607, *"
  - only Kubernetes refuses Pod spec*kube-api-access-*
- text: >-
    A claim with a `volumeName` does not get the default StorageClass, so that it can bind. The legacy class annotation
    is copied to `storageClassName`.
  lines:
  - 'stored PersistentVolumeClaim .spec.storageClassName: Kubernetes "local", Skiff null'
  - "stored PersistentVolumeClaim .spec.storageClassName: Kubernetes null, Skiff *"
- text: An empty map or list may be absent where Kubernetes prints it, or the reverse. So may a Node's empty `nodeInfo` and an IPAddress's empty `group`.
  lines:
  - 'stored IPAddress .spec.parentRef.group: Kubernetes null, Skiff ""'
  - "stored *: Kubernetes {}, Skiff null"
  - "stored *: Kubernetes null, Skiff []"
  - 'stored Node .status.nodeInfo.*: Kubernetes "", Skiff null'
  - "stored Node .status.daemonEndpoints.*: Kubernetes 0, Skiff null"
- text: >-
    A new CRD is established at once, whereas a new Node's `not-ready` taint and a local APIService's condition are not
    set on creation. In Kubernetes it is the reverse.
  lines:
  - 'stored APIService .status.conditions[0]: Kubernetes {*"reason":"Local"*}, Skiff null'
  - stored CustomResourceDefinition .status.acceptedNames.*
  - "stored CustomResourceDefinition .status.conditions[*]: Kubernetes null, *"
  - "stored Node .spec.taints[*]: Kubernetes {*node.kubernetes.io/not-ready*}, Skiff null"
- text: >-
    A pod or a Secret can be replaced by a manifest that omits its default ServiceAccount or its type.
  lines:
  - 'only Kubernetes refuses Pod spec: Forbidden*- "ServiceAccountName": "default", + "ServiceAccountName": "",*'
  - 'only Kubernetes refuses Secret type: Invalid value: "Opaque": field is immutable'
- text: >-
    A volume has no `lastPhaseTransitionTime`, a signing request records no credential id, an autoscaler always has a
    `generation` and `currentReplicas`, and the Status that confirms a deletion has a `code`.
  lines:
  - "stored HorizontalPodAutoscaler .metadata.generation: Kubernetes null, *"
  - "stored HorizontalPodAutoscaler .status.currentReplicas: Kubernetes null, Skiff 0"
  - "stored PersistentVolume .status.lastPhaseTransitionTime: *, Skiff null"
  - stored CertificateSigningRequest .spec.extra.authentication.kubernetes.io/credential-id*
  - "stored Status .code: Kubernetes null, Skiff 200"
- text: A node port outside the range is also refused in a dry run.
  lines:
  - "only Skiff refuses Service spec.ports[0].nodePort: Invalid value: 300080: *"
- text: Endpoints get no deprecation warning, and the condition of the ServiceCIDR has another message.
  lines:
  - only Kubernetes warns *v1 Endpoints is deprecated*
  - stored ServiceCIDR .status.conditions[0].message*
