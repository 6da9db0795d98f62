# 00-shared.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: web-web-conf
data:
  web.conf: |
    root = /srv
---
apiVersion: v1
kind: Secret
metadata:
  name: db-password
stringData:
  db_password: s3cret
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: network-back
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          network/back: member
  podSelector:
    matchLabels:
      network/back: member
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: network-front
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          network/front: member
  podSelector:
    matchLabels:
      network/front: member
# db.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: db
spec:
  selector:
    matchLabels:
      app: db
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        app: db
        network/back: member
    spec:
      containers:
      - name: db
        image: postgres:17
        env:
        - name: POSTGRES_PASSWORD_FILE
          value: /run/secrets/db_password
        readinessProbe:
          exec:
            command:
            - /bin/sh
            - -c
            - pg_isready -U shop
          failureThreshold: 10
          periodSeconds: 5
          timeoutSeconds: 30
        securityContext:
          runAsUser: 999
        volumeMounts:
        - name: data
          mountPath: /var/lib/postgresql/data
        - name: db-password
          mountPath: /run/secrets/db_password
          subPath: db_password
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/hostname: n1
      volumes:
      - name: data
        hostPath:
          path: /var/lib/skiff-volumes/default/shop_data
          type: DirectoryOrCreate
      - name: db-password
        secret:
          secretName: db-password
---
apiVersion: v1
kind: Service
metadata:
  name: db
spec:
  clusterIP: None
  selector:
    app: db
# mail.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mail
spec:
  selector:
    matchLabels:
      app: mail
  template:
    metadata:
      labels:
        app: mail
        network/front: member
    spec:
      containers:
      - name: mail
        image: mailhog
        imagePullPolicy: IfNotPresent
      enableServiceLinks: false
---
apiVersion: v1
kind: Service
metadata:
  name: mail
spec:
  clusterIP: None
  selector:
    app: mail
# migrate.yaml
apiVersion: v1
kind: Pod
metadata:
  name: migrate
  labels:
    app: migrate
    network/back: member
spec:
  containers:
  - name: migrate
    image: shop/web:1.2
    args:
    - migrate
  enableServiceLinks: false
  restartPolicy: Never
# web.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector:
    matchLabels:
      app: web
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        app: web
        network/back: member
        network/front: member
    spec:
      containers:
      - name: web
        image: shop/web:1.2
        args:
        - serve
        - --port
        - "8080"
        - --greeting
        - hello $$(whoami)
        env:
        - name: DATABASE_URL
          value: postgres://db/shop
        - name: TOKEN
          value: t0k3n
        ports:
        - containerPort: 8080
          hostPort: 80
        - containerPort: 9090
          hostIP: 127.0.0.1
          hostPort: 9090
        resources:
          limits:
            cpu: 500m
            memory: 256Mi
        volumeMounts:
        - name: web-web-conf
          mountPath: /etc/web.conf
          subPath: web.conf
      enableServiceLinks: false
      volumes:
      - name: web-web-conf
        configMap:
          name: web-web-conf
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  ports:
  - name: tcp-8080
    port: 8080
  - name: tcp-9090
    port: 9090
  selector:
    app: web
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: web-published
spec:
  ingress:
  - ports:
    - port: 8080
      protocol: TCP
    - port: 9090
      protocol: TCP
  podSelector:
    matchLabels:
      app: web
