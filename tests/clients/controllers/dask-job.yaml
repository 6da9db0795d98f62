# BusyBox replaces Dask's image. The job ends soon after the file /done appears.
apiVersion: kubernetes.dask.org/v1
kind: DaskJob
metadata: {name: sum}
spec:
  job:
    spec:
      containers: [{name: job, image: "skiff-test/busybox:1", command: [sh, -c, "until [ -e /done ]; do sleep 1; done; sleep 2"]}]
  cluster:
    spec:
      worker:
        replicas: 2
        spec: &idle
          terminationGracePeriodSeconds: 0
          containers: [{name: main, image: "skiff-test/busybox:1", command: [sleep, "999"]}]
      scheduler:
        spec: *idle
        service:
          type: ClusterIP
          selector: {dask.org/cluster-name: sum, dask.org/component: scheduler}
          ports: [{name: tcp-comm, port: 8786}]
