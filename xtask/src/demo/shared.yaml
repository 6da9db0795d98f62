apiVersion: v1
kind: PersistentVolume
metadata: {name: shared}
spec:
  storageClassName: shared
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  hostPath: {path: "SHARED", type: DirectoryOrCreate}
