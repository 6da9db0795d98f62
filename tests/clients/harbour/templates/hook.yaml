{{- $data := (lookup "v1" "Secret" "default" "hook").data }}
{{- if not $data }}
{{- $ca := genCA "harbour" 1 }}
{{- $pair := genSignedCert "hook" nil (list "hook.default.svc") 1 $ca }}
{{- $data = dict "ca" (b64enc $ca.Cert) "pair" (print $pair.Cert $pair.Key | b64enc) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata: {name: hook}
data: {{ .Files.Get "webhook.py" | b64enc | set $data "webhook.py" | toJson }}
---
apiVersion: v1
kind: Service
metadata: {name: hook}
spec: {selector: {app: hook}, ports: [{port: 443, targetPort: 8443}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: hook}
spec:
  selector: {matchLabels: {app: hook}}
  template:
    metadata: {labels: {app: hook}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: hook, secret: {secretName: hook}}]
      containers: [{name: main, image: "skiff-test/python:1", volumeMounts: [{name: hook, mountPath: /hook}]}]
{{- range list "Mutating" "Validating" }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: {{ . }}WebhookConfiguration
metadata: {name: harbour}
webhooks:
  - name: harbour.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 30
    clientConfig: {caBundle: "{{ $data.ca }}", service: {namespace: default, name: hook, path: "/{{ lower . }}"}}
    objectSelector: {matchExpressions: [{key: app, operator: NotIn, values: [hook]}]}
    rules:
      - {apiGroups: [example.com], apiVersions: [v1], resources: [boats], operations: [CREATE, UPDATE], scope: "*"}
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: "*"}
{{- end }}
