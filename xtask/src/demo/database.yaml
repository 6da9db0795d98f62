apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  selector: {app: db}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db}
      annotations: {}
    spec:
      containers:
        - name: redis
          image: skiff-demo/redis:1
          command: [redis-server, --dir, /data, --appendonly, "yes", --appendfsync, always, --protected-mode, "no"]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: replicated
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 128Mi}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly-dump}
spec:
  schedule: "* * * * *" # each real night: "0 3 * * *"
  timeZone: Europe/Berlin
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: dump
              image: skiff-demo/redis:1
              command: [redis-cli, -h, db-0.db, --rdb, /data/nightly.rdb]
              volumeMounts: [{name: data, mountPath: /data}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]
