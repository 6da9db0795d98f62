# Routes outside requests by host and path. Apply service.yaml too, and start `skiff dev`,
# a server or an agent with `--gateway=127.0.0.1:8080`. Then:
#   curl -H 'Host: hello.example' http://127.0.0.1:8080/users
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: hello
spec:
  ingressClassName: skiff
  rules:
    - host: hello.example
      http:
        paths:
          - path: /users
            pathType: Prefix
            backend:
              service:
                name: hello
                port:
                  number: 80
