apiVersion: example.com/v1
kind: Boat
metadata: {name: dory}
spec: {crew: 2}
