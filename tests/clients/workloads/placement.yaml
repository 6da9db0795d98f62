apiVersion: v1
kind: LimitRange
metadata: {name: small}
spec:
  limits: [{type: Container, default: {memory: 64Mi}}]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 100
---
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata: {name: pair}
spec:
  schedulingPolicy:
    gang: {minCount: 2}
