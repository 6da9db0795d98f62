# Payments: http://payment inside the cluster, /pay from outside.
apiVersion: v1
kind: Service
metadata:
  name: payment
  namespace: shop
  labels:
    app: payment
spec:
  selector:
    app: payment
  ports:
    - name: http
      port: 80
      targetPort: http
---
# The payment service's key.
apiVersion: v1
kind: Secret
metadata:
  name: payment
  namespace: shop
stringData:
  key: not-a-real-key
---
# Stateless, so it can be scaled freely.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: payment
  namespace: shop
  labels:
    app: payment
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app: payment
  template:
    metadata:
      labels:
        app: payment
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: payment
          image: skiff/shop:v1
          args: ["payment"]
          envFrom:
            - configMapRef:
                name: shop
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PAYMENT_KEY
              valueFrom:
                secretKeyRef:
                  name: payment
                  key: key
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
