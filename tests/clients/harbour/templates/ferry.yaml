{{- /* These objects pass the webhooks, so they come with an upgrade, once the webhooks answer. */}}
{{- if .Values.crew }}
apiVersion: example.com/v1
kind: Boat
metadata: {name: ferry}
spec: {crew: {{ .Values.crew }} }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sailor}
spec:
  selector: {matchLabels: {app: sailor}}
  template:
    metadata: {labels: {app: sailor}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: main, image: "skiff-test/busybox:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: inspector, annotations: {helm.sh/hook: test}}
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: skiff-test/busybox:1
      command: [sh, -c, 'test "$STAMPED" = Pod']
      env: [{name: STAMPED, valueFrom: {fieldRef: {fieldPath: "metadata.labels['stamped']"}}}]
{{- end }}
