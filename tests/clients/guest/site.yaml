# A site that runs as the machine's first user, and has a volume of each kind that lives on the node.
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      nodeSelector: {kubernetes.io/hostname: n1}
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      terminationGracePeriodSeconds: 1
      containers:
        - name: site
          image: skiff-test/busybox:1
          command: [httpd, -f, -p, "8080", -h, /v]
          resources: {limits: {memory: 64Mi}}
          volumeMounts:
            - {name: nfs, mountPath: /v/nfs}
            - {name: nfs, mountPath: /v/below, subPath: below}
            - {name: claim, mountPath: /v/claim}
            - {name: memory, mountPath: /v/memory}
            - {name: disk, mountPath: /v/disk}
      volumes:
        - {name: nfs, nfs: {server: 127.0.0.1, path: /srv/export}}
        - {name: claim, persistentVolumeClaim: {claimName: site}}
        - {name: memory, emptyDir: {medium: Memory}}
        - {name: disk, emptyDir: {}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: site}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {selector: {app: site}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site}
spec: {defaultBackend: {service: {name: site, port: {number: 80}}}}
