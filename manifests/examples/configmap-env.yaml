# Environment variables from a ConfigMap, a Secret and the pod's own fields.
apiVersion: v1
kind: ConfigMap
metadata:
  name: greeting
data:
  GREETING: hello
  settings.ini: |
    colour = blue
---
apiVersion: v1
kind: Secret
metadata:
  name: greeting-token
stringData:
  token: not-a-real-secret
---
apiVersion: v1
kind: Pod
metadata:
  name: configmap-env
spec:
  containers:
    - name: show
      image: skiff/shop:v1
      args: ["user"]
      envFrom:
        - configMapRef:
            name: greeting
      env:
        - name: TOKEN
          valueFrom:
            secretKeyRef:
              name: greeting-token
              key: token
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
      volumeMounts:
        - name: settings
          mountPath: /etc/greeting
          readOnly: true
  volumes:
    - name: settings
      configMap:
        name: greeting
