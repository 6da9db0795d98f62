apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  restartPolicy: Never
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
    - name: main
      image: skiff-test/busybox:1
      workingDir: /data
      volumeMounts: [{name: data, mountPath: /data}]
      command:
        - sh
        - -ec
        - |
          mkdir -p empty 'a b'
          echo hello >'a b/ü.txt'
          busybox seq 20000 >numbers
          busybox ln -s 'a b/ü.txt' link
          busybox chown 70:71 numbers
          busybox chmod 640 numbers
