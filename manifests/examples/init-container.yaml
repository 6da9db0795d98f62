# An init container writes a file that the main container reads. The image needs a shell, so it
# is pulled from a registry unless Docker already has it.
apiVersion: v1
kind: Pod
metadata:
  name: init-container
spec:
  initContainers:
    - name: prepare
      image: busybox:stable
      command: ["sh", "-c", "echo prepared > /work/state"]
      volumeMounts:
        - name: work
          mountPath: /work
  containers:
    - name: main
      image: busybox:stable
      command: ["sh", "-c", "cat /work/state && exec sleep 3600"]
      volumeMounts:
        - name: work
          mountPath: /work
  volumes:
    - name: work
      emptyDir: {}
