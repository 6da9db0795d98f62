# The shop's namespace. Deleting it deletes the objects of all other files.
apiVersion: v1
kind: Namespace
metadata:
  name: shop
---
# Settings that every service reads.
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop
  namespace: shop
data:
  LISTEN: "0.0.0.0:8080"
  CURRENCY: EUR
