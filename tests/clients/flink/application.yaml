# A Job submits a Flink application in native mode. Flink creates the Deployment of its two JobManagers, and the leader
# among them creates the TaskManagers' pods. The test fills in a directory that all hosts have, in place of NFS.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: flink
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: flink
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: edit
subjects:
  - kind: ServiceAccount
    name: flink
    namespace: default
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: templates
data:
  # Each of the hosts without the server gets a JobManager and a TaskManager. A third TaskManager goes to the server's.
  pod.yaml: |
    apiVersion: v1
    kind: Pod
    metadata:
      name: template
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions:
                  - {key: kubernetes.io/hostname, operator: NotIn, values: [n0]}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: sums}
              matchLabelKeys: [component]
      containers:
        - name: flink-main-container
          volumeMounts:
            - {name: shared, mountPath: /shared}
      volumes:
        - name: shared
          hostPath: {path: "SHARED_DIRECTORY", type: Directory}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: submit
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: flink
      containers:
        - name: client
          image: flink:2.3.0
          command:
            - flink
            - run
            - --target=kubernetes-application
            - -Dkubernetes.cluster-id=sums
            - -Dkubernetes.container.image.ref=flink:2.3.0
            - -Dkubernetes.service-account=flink
            - -Dkubernetes.pod-template-file.default=/templates/pod.yaml
            - -Dkubernetes.jobmanager.replicas=2
            - -Dhigh-availability.type=kubernetes
            - -Dhigh-availability.storageDir=file:///shared/recovery
            - -Dexecution.checkpointing.dir=file:///shared/checkpoints
            - -Dexecution.checkpointing.interval=2s
            - -Dparallelism.default=2
            # All hosts share one small machine.
            - -Dkubernetes.jobmanager.cpu.amount=0.25
            - -Dkubernetes.jobmanager.cpu.limit-factor=4
            - -Dkubernetes.taskmanager.cpu.amount=0.25
            - -Dkubernetes.taskmanager.cpu.limit-factor=4
            - -Djobmanager.memory.process.size=1g
            - -Dtaskmanager.memory.process.size=1g
            - -Denv.java.opts.jobmanager=-XX:TieredStopAtLevel=1
            - -Denv.java.opts.taskmanager=-XX:TieredStopAtLevel=1
            - local:///opt/flink/usrlib/sums.jar
          volumeMounts:
            - {name: templates, mountPath: /templates}
      volumes:
        - name: templates
          configMap:
            name: templates
