name: site
x-skiff: {namespace: site}
services:
  site:
    image: skiff-test/php:1
    restart: always
    environment: {VERSION: "${VERSION_site:-0}"}
    command: [sh, -c, "trap exit TERM; nc -ll -p 2222 -e ls /uploads & php -q -S 0.0.0.0:80 /index.php & wait"]
    ports: ["8084:80", "2222:2222"]
    volumes: [data:/data, uploads:/uploads, ./index.php:/index.php:ro]
    x-skiff: {host: site.test, port: 80, https: false}
volumes: {data: , uploads: }
