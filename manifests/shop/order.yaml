# Turns a cart into an order by calling user, cart and payment; /orders from outside.
apiVersion: v1
kind: Service
metadata:
  name: order
  namespace: shop
  labels:
    app: order
spec:
  selector:
    app: order
  ports:
    - name: http
      port: 80
      targetPort: http
---
# One replica, because recent orders are in memory.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: order
  namespace: shop
  labels:
    app: order
spec:
  replicas: 1
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app: order
  template:
    metadata:
      labels:
        app: order
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: order
          image: skiff/shop:v1
          args: ["order"]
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
