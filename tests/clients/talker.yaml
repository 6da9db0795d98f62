apiVersion: v1
kind: Pod
metadata: {name: talker, labels: {app: talker}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "skiff-test/busybox:1", command: [sh, -c, "echo ahoy; sleep 86400"]}]
