# Customer accounts: http://user inside the cluster, /users from outside.
apiVersion: v1
kind: Service
metadata:
  name: user
  namespace: shop
  labels:
    app: user
spec:
  selector:
    app: user
  ports:
    - name: http
      port: 80
      targetPort: http
---
# Stateless. Two replicas, so that the service survives the loss of a node.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: user
  namespace: shop
  labels:
    app: user
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app: user
  template:
    metadata:
      labels:
        app: user
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: user
          image: skiff/shop:v1
          args: ["user"]
          envFrom:
            - configMapRef:
                name: shop
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 1
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 5
          resources:
            requests:
              cpu: 10m
              memory: 8Mi
            limits:
              memory: 64Mi
