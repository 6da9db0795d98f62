apiVersion: apps/v1
kind: Deployment
metadata: {name: busy}
spec:
  selector: {matchLabels: {app: busy}}
  template:
    metadata: {labels: {app: busy}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: skiff-test/busybox:1
          command: [sh, -c, "while :; do :; done"]
          resources: {limits: {cpu: 50m}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: skiff-test/busybox:1
          command: [sh, -c, "echo ahoy >index.html; httpd -f"]
          readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: fleets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Fleet, plural: fleets}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      subresources:
        scale: {specReplicasPath: .spec.boats, statusReplicasPath: .status.boats, labelSelectorPath: .spec.pods}
---
apiVersion: example.org/v1
kind: Fleet
metadata: {name: fleet}
spec: {boats: 1, pods: app=busy}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: fleet}
spec:
  scaleTargetRef: {apiVersion: example.org/v1, kind: Fleet, name: fleet}
  maxReplicas: 3
  targetCPUUtilizationPercentage: 10
