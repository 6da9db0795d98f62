# A NodePort Service for two pods. Inside the cluster: http://hello (from the same namespace) or
# http://hello.default. From outside: port 30080 of every node.
apiVersion: v1
kind: Service
metadata:
  name: hello
spec:
  type: NodePort
  selector:
    app: hello
  ports:
    - port: 80
      targetPort: http
      nodePort: 30080
---
# A headless Service: the DNS name `hello-pods` resolves to the pods' addresses.
apiVersion: v1
kind: Service
metadata:
  name: hello-pods
spec:
  clusterIP: None
  selector:
    app: hello
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hello
spec:
  replicas: 2
  selector:
    matchLabels:
      app: hello
  template:
    metadata:
      labels:
        app: hello
    spec:
      containers:
        - name: hello
          image: skiff/shop:v1
          args: [user]
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 1
