# Mistakes that no mutation of another seed produces. At least one server refuses them, or warns about them.
apiVersion: v1
kind: LimitRange
metadata: {name: storage-of-containers}
spec: {limits: [{type: Container, max: {storage: 1Gi}}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: partition-on-delete}
spec:
  updateStrategy: {type: OnDelete, rollingUpdate: {partition: 1}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: "app:1"}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: no-policies}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  behavior: {scaleUp: {policies: []}}
---
apiVersion: v1
kind: Service
metadata: {name: node-port-too-large}
spec: {type: NodePort, ports: [{port: 80, nodePort: 300080}]}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: same-path-twice}
template:
  spec:
    containers: [{name: c, image: "app:1"}]
    volumes: [{name: a, configMap: {name: settings, items: [{key: a, path: same}, {key: b, path: same}]}}]
