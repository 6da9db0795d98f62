# A Deployment for trying rollouts: `skiff set image deploy/web web=skiff/shop:v2`, then
# `skiff rollout undo deploy/web`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  progressDeadlineSeconds: 60
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: web
          image: skiff/shop:v1
          args: ["front"]
          readinessProbe:
            httpGet:
              path: /readyz
              port: 8080
            periodSeconds: 1
