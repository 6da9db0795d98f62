# Two teams, each with a namespace and a queue. A team's Jobs start in order, each when its quota has room.
apiVersion: v1
kind: Namespace
metadata:
  name: analytics
---
apiVersion: v1
kind: ResourceQuota
metadata:
  name: queue
  namespace: analytics
  annotations:
    skiff.io/queue: "true"
spec:
  hard:
    cpu: "2"
    memory: 4Gi
---
apiVersion: v1
kind: Namespace
metadata:
  name: research
---
apiVersion: v1
kind: ResourceQuota
metadata:
  name: queue
  namespace: research
  annotations:
    skiff.io/queue: "true"
spec:
  hard:
    cpu: "2"
    memory: 4Gi
