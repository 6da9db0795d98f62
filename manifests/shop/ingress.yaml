# Routes outside requests through any gateway (`--gateway`): one path for each service,
# and the front page for all other paths.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  namespace: shop
spec:
  ingressClassName: skiff
  rules:
    - http:
        paths:
          - path: /users
            pathType: Prefix
            backend: {service: {name: user, port: {name: http}}}
          - path: /cart
            pathType: Prefix
            backend: {service: {name: cart, port: {name: http}}}
          - path: /pay
            pathType: Prefix
            backend: {service: {name: payment, port: {name: http}}}
          - path: /orders
            pathType: Prefix
            backend: {service: {name: order, port: {name: http}}}
          - path: /
            pathType: Prefix
            backend: {service: {name: front, port: {name: http}}}
