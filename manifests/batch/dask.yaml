# A Dask cluster for one computation. Its three pods start together or not at all: index 0 runs the scheduler and the
# program, and the others are workers. The Job is complete when index 0 has succeeded.
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata:
  name: dask
  namespace: research
spec:
  schedulingPolicy:
    gang:
      minCount: 3
---
# Gives index 0 the name dask-0.dask.
apiVersion: v1
kind: Service
metadata:
  name: dask
  namespace: research
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    batch.kubernetes.io/job-name: dask
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: dask
  namespace: research
data:
  main.py: |
    import asyncio, os, time
    from distributed import Client, Scheduler, Worker

    def square(number):
        time.sleep(0.5)
        return number * number

    async def master():
        async with Scheduler(port=8786, worker_ttl="30s", dashboard=False) as scheduler:
            async with Client(scheduler.address, asynchronous=True) as client:
                await client.wait_for_workers(2)
                squares = client.map(square, range(100))
                await squares[0]
                print("The workers are computing", flush=True)
                print("The sum is", await client.submit(sum, squares), flush=True)

    async def worker():
        async with Worker("tcp://dask-0.dask:8786", nthreads=1, dashboard=False) as worker:
            await worker.finished()

    asyncio.run(master() if os.environ["JOB_COMPLETION_INDEX"] == "0" else worker())
---
apiVersion: batch/v1
kind: Job
metadata:
  name: dask
  namespace: research
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 3
  successPolicy:
    rules:
      - succeededIndexes: "0"
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 5
      subdomain: dask
      schedulingGroup:
        podGroupName: dask
      containers:
        - name: dask
          image: daskdev/dask:2026.11.0
          command: [python, /job/main.py]
          resources:
            requests: {cpu: 500m, memory: 256Mi}
          volumeMounts:
            - {name: job, mountPath: /job}
      volumes:
        - name: job
          configMap:
            name: dask
