# Only pods labelled `role: client`, in any namespace, may connect to the pods of service.yaml, and
# only on their serving port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: hello
spec:
  podSelector:
    matchLabels:
      app: hello
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              role: client
      ports:
        - port: 8080
