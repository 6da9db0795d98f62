# The reference stack of the fault campaign, without PostgreSQL's StatefulSet and the one-time Job.
# Every container serves HTTP on port 80, by which the campaign tells a pod that runs from one that is only said to.
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  replicas: 2
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: site, image: IMAGE, command: [sh, -c, "echo ok >/index.html; exec httpd -f"]}
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {selector: {app: site}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site}
spec:
  rules:
    - host: site.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: site, port: {number: 80}}}}]}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {type: NodePort, selector: {app: db}, ports: [{port: 5432, nodePort: 30432}]}
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {selector: {app: db}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: ledger, annotations: {gateway.skiff.io/rewrite-target: /cgi-bin/ledger.sh/$1}}
spec:
  rules:
    - host: ledger.test
      http: {paths: [{path: /(.*), pathType: ImplementationSpecific, backend: {service: {name: ledger, port: {number: 80}}}}]}
---
apiVersion: v1
kind: Service
metadata: {name: slow}
spec: {selector: {app: slow}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: slow-pods}
spec: {clusterIP: None, selector: {app: slow}, ports: [{port: 80}]}
---
# One pod on each machine. It needs 20 s to stop, and logs each step to its claim, with the ID of the run.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: slow}
spec:
  replicas: MACHINES
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: slow}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
  template:
    metadata: {labels: {app: slow}}
    spec:
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: slow}}}
      volumes: [{name: soak, hostPath: {path: /soak}}]
      containers:
        - name: slow
          image: IMAGE
          volumeMounts: [{name: data, mountPath: /data}, {name: soak, mountPath: /soak, readOnly: true}]
          lifecycle: {preStop: {exec: {command: [sh, -c, 'echo "$(cat /id) hook" >>/data/steps']}}}
          command:
            - sh
            - -c
            - |
              cat /proc/sys/kernel/random/uuid >/id && echo ok >/index.html && httpd || exit
              read -r id </id
              trap 'sleep 20; echo "$id finished" >>/data/steps; exit' TERM
              while :; do echo "$id running" >>/data/steps; sleep 1; done
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: fenced}
spec:
  selector: {matchLabels: {app: fenced}}
  template:
    metadata: {labels: {app: fenced}, annotations: {skiff.io/fenced: "true"}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: soak, hostPath: {path: /soak}}]
      containers:
        - name: fenced
          image: IMAGE
          command: [sh, -c, "sh /soak/writer.sh fenced & echo ok >/index.html; exec httpd -f"]
          volumeMounts: [{name: soak, mountPath: /soak, readOnly: true}]
---
# Has a host port behind a policy, and no limits. It calls the pods of `slow`. The faults that a pod causes run in it.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: worker}
spec:
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: soak, hostPath: {path: /soak}}, {name: scratch, emptyDir: {}}]
      containers:
        - name: worker
          image: IMAGE
          command: [sh, -c, "sh /soak/caller.sh & echo ok >/index.html; exec httpd -f"]
          ports: [{containerPort: 80, hostPort: 8080}]
          volumeMounts: [{name: scratch, mountPath: /scratch}, {name: soak, mountPath: /soak}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: worker}
spec:
  podSelector: {matchLabels: {app: worker}}
  ingress: [{from: [{ipBlock: {cidr: 10.98.0.0/16}}]}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "* * * * *"
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          containers: [{name: tick, image: IMAGE, command: ["true"]}]
