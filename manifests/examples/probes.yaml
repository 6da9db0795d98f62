# Startup, readiness and liveness probes. The container starts slowly, is ready after 3 s and turns
# unhealthy after 30 s. Watch RESTARTS grow in `skiff get pods -w`.
apiVersion: v1
kind: Pod
metadata:
  name: probes
spec:
  terminationGracePeriodSeconds: 2
  containers:
    - name: ill
      image: skiff/shop:v1
      args: ["user", "--ready-after", "3", "--fail-after", "30"]
      ports:
        - name: http
          containerPort: 8080
      startupProbe:
        tcpSocket:
          port: http
        periodSeconds: 1
        failureThreshold: 30
      readinessProbe:
        httpGet:
          path: /readyz
          port: http
        periodSeconds: 1
      livenessProbe:
        httpGet:
          path: /healthz
          port: http
        periodSeconds: 2
        failureThreshold: 2
