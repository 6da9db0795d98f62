# A pod with all tools of busybox. Port 80 serves /www; 81 does so on the loopback only; 82 counts its input.
apiVersion: apps/v1
kind: Deployment
metadata: {name: host}
spec:
  selector: {matchLabels: {app: host}}
  template:
    metadata: {labels: {app: host}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: "skiff-test/busybox:1"
          readinessProbe: {tcpSocket: {port: 82}, periodSeconds: 1}
          command:
            - sh
            - -c
            - |
              /bin/busybox --install -s /bin; mkdir -p /tmp /www/cgi-bin; cd /www; echo ahoy >index.html
              printf '#!/bin/sh\necho; echo $REQUEST_METHOD $QUERY_STRING $(cat)' >cgi-bin/echo; chmod +x cgi-bin/echo
              httpd -p 80; httpd -p 127.0.0.1:81; exec nc -ll -p 82 -e wc -c
        - {name: bare, image: "skiff-test/busybox:1", command: [sh, -c, "rm /bin/sh; exec sleep 86400"]}
        - {name: shell, image: "skiff-test/busybox:1", command: [sh], stdin: true, tty: true}
---
apiVersion: v1
kind: Service
metadata: {name: host}
spec: {selector: {app: host}, ports: [{name: web, port: 8080, targetPort: 80}]}
