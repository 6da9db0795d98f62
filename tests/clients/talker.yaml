apiVersion: v1
kind: Pod
metadata: {name: talker, labels: {app: talker}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "skiff-test/busybox:1", command: [sh, -c, "/bin/busybox --install -s /bin; mkdir /tmp; echo ahoy >index.html; httpd; echo ahoy; sleep 86400"]}]
