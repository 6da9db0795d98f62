# 00-shared.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shop-data
  annotations:
    compose.skiff.io/volume: shop_data
    volume.kubernetes.io/selected-node: n1
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 10Gi
---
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
        compose.skiff.io/member-of: shop
        network.compose.skiff.io/back: member
      annotations:
        compose.skiff.io/default-hostname: shop-db-1
        compose.skiff.io/options: "{\"ownNames\":[\"db\",\"shop-db-1\"],\"volumes\":{\"data\":{\"populate\":true}}}"
    spec:
      automountServiceAccountToken: false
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
        - name: db-password
          mountPath: /run/secrets/db_password
          readOnly: true
          subPath: db_password
        - name: data
          mountPath: /var/lib/postgresql/data
      enableServiceLinks: false
      hostname: shop-db-1
      volumes:
      - name: db-password
        secret:
          defaultMode: 420
          secretName: db-password
      - name: data
        persistentVolumeClaim:
          claimName: shop-data
---
apiVersion: v1
kind: Service
metadata:
  name: db
  annotations:
    compose.skiff.io/replicas: "1"
    skiff.io/dns-aliases: db.shop_back,shop-db-1,shop-db-1.shop_back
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
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        app: mail
        compose.skiff.io/member-of: shop
        network.compose.skiff.io/front: member
      annotations:
        compose.skiff.io/default-hostname: shop-mail-1
        compose.skiff.io/options: "{\"imageHealth\":\"optional\",\"ownNames\":[\"mail\",\"shop-mail-1\"]}"
    spec:
      automountServiceAccountToken: false
      containers:
      - name: mail
        image: mailhog
        imagePullPolicy: IfNotPresent
      enableServiceLinks: false
      hostname: shop-mail-1
---
apiVersion: v1
kind: Service
metadata:
  name: mail
  annotations:
    compose.skiff.io/replicas: "1"
    skiff.io/dns-aliases: mail.shop_front,shop-mail-1,shop-mail-1.shop_front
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
    compose.skiff.io/member-of: shop
    network.compose.skiff.io/back: member
  annotations:
    compose.skiff.io/default-hostname: shop-migrate-1
    compose.skiff.io/options: "{\"imageHealth\":\"optional\",\"ownNames\":[\"migrate\",\"shop-migrate-1\"]}"
spec:
  automountServiceAccountToken: false
  containers:
  - name: migrate
    image: shop/web:1.2
    args:
    - migrate
  enableServiceLinks: false
  hostname: shop-migrate-1
  restartPolicy: Never
---
apiVersion: v1
kind: Service
metadata:
  name: migrate
  annotations:
    compose.skiff.io/replicas: "1"
    skiff.io/dns-aliases: migrate.shop_back,shop-migrate-1,shop-migrate-1.shop_back
spec:
  clusterIP: None
  selector:
    app: migrate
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
        compose.skiff.io/member-of: shop
        network.compose.skiff.io/back: member
        network.compose.skiff.io/front: member
      annotations:
        compose.skiff.io/default-hostname: shop-web-1
        compose.skiff.io/options: "{\"imageHealth\":\"optional\",\"ownNames\":[\"shop-web-1\",\"web\"]}"
    spec:
      automountServiceAccountToken: false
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
          requests:
            cpu: "0"
            memory: "0"
        volumeMounts:
        - name: web-web-conf
          mountPath: /etc/web.conf
          readOnly: true
          subPath: web.conf
      enableServiceLinks: false
      hostname: shop-web-1
      volumes:
      - name: web-web-conf
        configMap:
          name: web-web-conf
          defaultMode: 420
---
apiVersion: v1
kind: Service
metadata:
  name: web
  annotations:
    compose.skiff.io/replicas: "1"
    skiff.io/dns-aliases: shop-web-1,shop-web-1.shop_back,shop-web-1.shop_front,web.shop_back,web.shop_front
spec:
  clusterIP: None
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
  annotations:
    network.skiff.io/fallback: "true"
spec:
  ingress:
  - ports:
    - port: 8080
      protocol: TCP
  podSelector:
    matchLabels:
      app: web
      compose.skiff.io/member-of: shop
