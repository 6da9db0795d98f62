apiVersion: batch/v1
kind: Job
metadata: {name: shards}
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 2
  backoffLimitPerIndex: 3
  podFailurePolicy: {rules: [{action: FailIndex, onExitCodes: {operator: In, values: [1]}}]}
  template:
    metadata: {labels: {app: shards}}
    spec:
      terminationGracePeriodSeconds: 1
      restartPolicy: Never
      containers:
        - name: main
          image: skiff-test/busybox:1
          command: [sh, -c, '[ $JOB_COMPLETION_INDEX != 1 ]']
---
apiVersion: batch/v1
kind: Job
metadata: {name: leader}
spec:
  completionMode: Indexed
  completions: 2
  parallelism: 2
  successPolicy: {rules: [{succeededIndexes: "0"}]}
  template:
    metadata: {labels: {app: leader}}
    spec:
      terminationGracePeriodSeconds: 1
      restartPolicy: Never
      containers:
        - name: main
          image: skiff-test/busybox:1
          command: [sh, -c, '[ $HOSTNAME = leader-0 ] || sleep 999']
---
apiVersion: batch/v1
kind: Job
metadata: {name: crashing}
spec:
  backoffLimit: 1
  template:
    metadata: {labels: {app: crashing}}
    spec:
      terminationGracePeriodSeconds: 1
      restartPolicy: OnFailure
      containers:
        - name: main
          image: skiff-test/busybox:1
          command: [sh, -c, 'false']
---
apiVersion: batch/v1
kind: Job
metadata: {name: slow}
spec:
  activeDeadlineSeconds: 3
  template:
    metadata: {labels: {app: slow}}
    spec:
      terminationGracePeriodSeconds: 1
      restartPolicy: Never
      containers:
        - name: main
          image: skiff-test/busybox:1
          command: [sh, -c, 'sleep 999']
---
apiVersion: batch/v1
kind: Job
metadata: {name: later}
spec:
  suspend: true
  ttlSecondsAfterFinished: 0
  template:
    metadata: {labels: {app: later}}
    spec:
      terminationGracePeriodSeconds: 1
      restartPolicy: Never
      containers:
        - name: main
          image: skiff-test/busybox:1
          command: [sh, -c, 'true']
