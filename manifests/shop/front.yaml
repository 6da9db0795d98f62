# The front page, which shows the state of the whole shop.
apiVersion: v1
kind: Service
metadata:
  name: front
  namespace: shop
  labels:
    app: front
spec:
  selector:
    app: front
  ports:
    - name: http
      port: 80
      targetPort: http
---
# Stateless, so it can be scaled freely and replaced by a rolling update.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: front
  namespace: shop
  labels:
    app: front
spec:
  replicas: 3
  revisionHistoryLimit: 5
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app: front
  template:
    metadata:
      labels:
        app: front
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: front
          image: skiff/shop:v1
          args: ["front"]
          envFrom:
            - configMapRef:
                name: shop
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: USER_ADDR
              value: user:80
            - name: CART_ADDR
              value: cart:80
            - name: PAYMENT_ADDR
              value: payment:80
            - name: ORDER_ADDR
              value: order:80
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
