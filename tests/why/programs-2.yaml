# Further cases of real programs, as in programs.yaml. They were drawn after the rules were written, to score them.
python-hosts:
  truth: ALLOWED_HOSTS lacks the Ingress's host, so Django answers every request with 400. Only the access log shows it.
  configMaps:
    src:
      web.py: |
        import os
        from django.conf import settings
        from django.core.wsgi import get_wsgi_application
        from django.http import HttpResponse
        from django.shortcuts import redirect
        from django.urls import path
        settings.configure(
            SECRET_KEY="test", ROOT_URLCONF=__name__, ALLOWED_HOSTS=os.environ["ALLOWED_HOSTS"].split(","),
            MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"],
        )
        urlpatterns = [path("", lambda request: HttpResponse("shop")), path("cart/", lambda request: HttpResponse("cart"))]
        app = get_wsgi_application()
  container:
    image: skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    env: [{name: ALLOWED_HOSTS, value: 'localhost,staging.shop.test'}]
    volumeMounts: &source [{name: src, mountPath: /app}]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
  pod: {volumes: &volumes [{name: src, configMap: {name: src}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/cart/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
python-workers:
  truth: WEB_CONCURRENCY=4 starts four workers that each load 50 MB, more than the memory limit of 160Mi, so the kernel kills them.
  configMaps:
    src:
      web.py: |
        import flask, time
        time.sleep(3)
        index = b"x" * 50_000_000
        app = flask.Flask(__name__)
        app.add_url_rule("/", "search", lambda: str(len(index)))
  container:
    image: skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    env: [{name: WEB_CONCURRENCY, value: '4'}]
    volumeMounts: *source
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
    resources: {limits: {memory: 160Mi}}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  requests: ['http://NAMESPACE.test/']
  show: [logs deploy/app --all-containers --tail 30]
python-idle-worker:
  truth: The Celery worker is connected and has no tasks. It has no port, and warns that it runs as root.
  healthy: true
  workloads:
    cache:
      container:
        image: skiff-test-programs:1
        command: [redis-server, --protected-mode, 'no']
        workingDir: /data
        ports: [{containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 5}
      service: {ports: [{port: 6379}]}
  configMaps:
    src:
      tasks.py: |
        import os, celery
        app = celery.Celery("shop", broker=os.environ.get("CELERY_BROKER_URL"))
        @app.task
        def send_receipt(order):
            print("sent", order)
  container:
    image: skiff-test-programs:1
    command: [python3, -m, celery, --app, tasks, worker, --pool, solo, --loglevel, info]
    env: [{name: CELERY_BROKER_URL, value: 'redis://cache:6379/0'}]
    volumeMounts: *source
    ports: []
  pod:
    volumes: *volumes
    initContainers: [&wait-for-redis {name: wait, image: 'skiff-test-programs:1', command: [sh, -c, until busybox nc -w 2 cache 6379 -e true; do sleep 2; done]}]
  steps: [rollout status deploy/app]
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30]
node-module:
  truth: The new release requires the module stripe, which the image lacks. Its pod crashes, and the old pod still serves.
  configMaps:
    src:
      server.js: |
        const app = require('express')();
        const log = (level, msg, more) => console.log(JSON.stringify({level, time: Date.now(), pid: process.pid, ...more, msg}));
        app.get('/healthz', (req, res) => res.send('ok'));
        app.use((req, res, next) => {
          res.on('finish', () => log(30, 'request completed', {req: {method: req.method, url: req.url}, res: {statusCode: res.statusCode}}));
          next();
        });
        app.get('/', (req, res) => res.send('shop'));
        app.listen(8080, () => log(30, 'server started'));
  container:
    image: skiff-test-programs:1
    command: [node, server.js]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - apply:
        configMaps:
          src:
            server.js: |
              const app = require('express')();
              const log = (level, msg, more) => console.log(JSON.stringify({level, time: Date.now(), pid: process.pid, ...more, msg}));
              app.get('/healthz', (req, res) => res.send('ok'));
              app.use((req, res, next) => {
                res.on('finish', () => log(30, 'request completed', {req: {method: req.method, url: req.url}, res: {statusCode: res.statusCode}}));
                next();
              });
              const stripe = require('stripe');
              app.get('/', (req, res) => res.send('shop'));
              app.listen(8080, () => log(30, 'server started'));
    - rollout restart deploy/app
  requests: ['http://NAMESPACE.test/']
  show: [logs -l app=app --all-containers --tail 30]
node-upstream-json:
  truth: API_URL lacks the prefix /api, so the other service returns its HTML page with 200. Parsing that as JSON fails, and requests answer 500.
  workloads:
    catalogue:
      container:
        image: skiff-test-programs:1
        command: [node, server.js]
        volumeMounts: [{name: catalogue, mountPath: /app}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
      pod: {volumes: [{name: catalogue, configMap: {name: catalogue}}]}
      service: {}
  configMaps:
    src:
      server.js: |
        const app = require('express')();
        const log = (level, msg, more) => console.log(JSON.stringify({level, time: Date.now(), pid: process.pid, ...more, msg}));
        app.get('/healthz', (req, res) => res.send('ok'));
        app.use((req, res, next) => {
          res.on('finish', () => log(30, 'request completed', {req: {method: req.method, url: req.url}, res: {statusCode: res.statusCode}}));
          next();
        });
        app.get('/', (req, res, next) =>
          fetch(`${process.env.API_URL}/products`).then(answer => answer.json()).then(products => res.json(products), next));
        app.listen(8080, () => log(30, 'server started'));
    catalogue:
      server.js: |
        const app = require('express')();
        app.get('/api/products', (req, res) => res.json([]));
        app.use((req, res) => res.send('<!doctype html><div id="root"></div>'));
        app.listen(8080);
  container:
    image: skiff-test-programs:1
    command: [node, server.js]
    env: [{name: API_URL, value: 'http://catalogue'}, {name: NODE_ENV, value: production}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/catalogue, rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30, logs deploy/catalogue --tail 12]
node-telemetry:
  truth: All requests succeed. An optional trace exporter finds no collector on localhost, and logs that every five seconds.
  healthy: true
  configMaps:
    src:
      server.js: |
        const app = require('express')();
        const log = (level, msg, more) => console.log(JSON.stringify({level, time: Date.now(), pid: process.pid, ...more, msg}));
        app.get('/healthz', (req, res) => res.send('ok'));
        app.use((req, res, next) => {
          res.on('finish', () => log(30, 'request completed', {req: {method: req.method, url: req.url}, res: {statusCode: res.statusCode}}));
          next();
        });
        app.get('/', (req, res) => res.send('shop'));
        setInterval(() => require('http').request('http://127.0.0.1:4318/v1/traces', {method: 'POST'})
          .on('error', err => log(40, 'trace export failed, dropping spans', {err: {message: err.message, code: err.code}})).end(), 5000);
        app.listen(8080, () => log(30, 'server started'));
  container:
    image: skiff-test-programs:1
    command: [node, server.js]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  show: [logs deploy/app --all-containers --tail 30]
php-socket:
  truth: DB_HOST is localhost instead of db, so PDO looks for a Unix socket in its own container. Every request answers 500.
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-mariadb]
        env: [{name: MARIADB_PASSWORD, value: tulip-42}, {name: INIT_SQL, value: 'CREATE TABLE orders (id serial, total int);'}]
        ports: [{containerPort: 3306}]
        readinessProbe: {tcpSocket: {port: 3306}, periodSeconds: 5}
      service: {ports: [{port: 3306}]}
  configMaps:
    src:
      index.php: |
        <?php
        $db = new PDO(sprintf('mysql:host=%s;dbname=%s', getenv('DB_HOST'), getenv('DB_DATABASE')), 'shop', getenv('DB_PASSWORD'));
        echo $db->query('SELECT count(*) FROM orders')->fetchColumn();
    nginx:
      site.conf: |
        server {
          listen 8080;
          location / {
            include fastcgi_params;
            fastcgi_param SCRIPT_FILENAME /app/index.php;
            fastcgi_pass 127.0.0.1:9000;
          }
        }
  container:
    image: skiff-test-programs:1
    command: [php-fpm]
    env: [{name: DB_HOST, value: localhost}, {name: DB_DATABASE, value: shop}, {name: DB_PASSWORD, value: tulip-42}]
    volumeMounts: *source
    ports: [{containerPort: 9000}]
  pod:
    volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}]
    initContainers: [&wait-for-mariadb {name: wait, image: 'skiff-test-programs:1', command: [sh, -c, until busybox nc -w 2 db 3306 -e true; do sleep 2; done]}]
  service: {}
  ingress: {}
  sidecars:
    - name: nginx
      image: skiff-test-programs:1
      command: [nginx, -g, daemon off;]
      volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
      ports: [{containerPort: 8080}]
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30, logs deploy/db --tail 12]
ruby-read-only:
  truth: The root file system was made read-only, and no volume is mounted at /tmp, where Puma writes its process ID. The new pod crashes.
  configMaps:
    src:
      config.ru: |
        require 'sinatra/base'
        class Shop < Sinatra::Base
          enable :logging
          get('/up') { 'ok' }
          get('/') { 'shop' }
        end
        run Shop
  container:
    image: skiff-test-programs:1
    command: [puma, --environment, production, --port, '8080', --pidfile, /tmp/puma.pid]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /up, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - patch deploy app -p {"spec":{"template":{"spec":{"containers":[{"name":"main","securityContext":{"readOnlyRootFilesystem":true}}]}}}}
  requests: ['http://NAMESPACE.test/']
  ask: namespace/NAMESPACE
  show: [logs -l app=app --all-containers --tail 30]
ruby-migrated:
  truth: The migration Job has finished. Its pod carries the label that the Service selects, beside the web pod, which works.
  healthy: true
  workloads:
    db: &postgres
      container:
        image: skiff-test-programs:1
        command: [start-postgres]
        env:
          - {name: POSTGRES_PASSWORD, value: tulip-42}
          - {name: INIT_SQL, value: 'CREATE TABLE orders (id serial PRIMARY KEY, total int); INSERT INTO orders (total) VALUES (10);'}
        ports: [{containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5}
      service: {ports: [{port: 5432}]}
    migrate:
      kind: Job
      labels: {product: shop}
      container:
        image: skiff-test-programs:1
        command: [ruby, migrate.rb]
        env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}]
        volumeMounts:
          - {name: src, mountPath: /app}
          - name: migrations
            mountPath: /migrations/20260105120000_add_email_to_orders.rb
            subPath: 20260105120000_add_email_to_orders.rb
      pod:
        initContainers: [&wait-for-postgres {name: wait, image: 'skiff-test-programs:1', command: [sh, -c, until busybox nc -w 2 db 5432 -e true; do sleep 2; done]}]
        volumes: [{name: src, configMap: {name: src}}, {name: migrations, configMap: {name: migrations}}]
  configMaps:
    src:
      config.ru: |
        require 'sinatra/base'
        class Shop < Sinatra::Base
          enable :logging
          get('/up') { 'ok' }
          get('/') { 'shop' }
        end
        run Shop
      migrate.rb: |
        require 'active_record'
        ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
        ActiveRecord::MigrationContext.new('/migrations', ActiveRecord::SchemaMigration).migrate
    migrations:
      20260105120000_add_email_to_orders.rb: |
        class AddEmailToOrders < ActiveRecord::Migration[6.1]
          def change
            add_column :orders, :email, :string
          end
        end
  container:
    image: skiff-test-programs:1
    command: [puma, --environment, production, --port, '8080']
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /up, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {selector: {product: shop}}
  ingress: {}
  labels: {product: shop}
  steps: [rollout status deploy/app, {run: logs job/migrate, prints: migrated}]
  requests: ['http://NAMESPACE.test/']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30, logs job/migrate --tail 12]
java-slow-start:
  truth: The program needs 50 s to warm up, and the liveness probe kills it after about 25 s. It lacks a startup probe.
  configMaps:
    src:
      Shop.java: |
        public class Shop {
          static final org.slf4j.Logger log = org.slf4j.LoggerFactory.getLogger(Shop.class);
          public static void main(String[] args) throws Exception {
            ((ch.qos.logback.classic.Logger) org.slf4j.LoggerFactory.getLogger("ROOT")).setLevel(ch.qos.logback.classic.Level.INFO);
            log.warn("No cache snapshot found at /data/prices.bin, rebuilding");
            for (int part = 1; part <= 10; part++) { log.info("Warming the price cache, part {} of 10", part); Thread.sleep(5000); }
            var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(8080), 0);
            server.createContext("/", exchange -> { exchange.sendResponseHeaders(200, -1); exchange.close(); });
            server.start();
            log.info("Started on port 8080");
          }
        }
  container:
    image: skiff-test-programs:1
    command: [java, -cp, '/usr/share/java/HikariCP.jar:/usr/share/java/postgresql.jar:/usr/share/java/slf4j-api.jar:/usr/share/java/logback-core.jar:/usr/share/java/logback-classic.jar', Shop.java]
    env: [{name: JAVA_TOOL_OPTIONS, value: '-Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1'}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
    livenessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3, initialDelaySeconds: 15}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  after: 60
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
go-slow-upstream:
  truth: The service stock takes 10 s for each answer, and the gateway gives up after 2 s, so /stock answers 504. Both workloads are ready.
  workloads:
    stock:
      container:
        image: skiff-test-programs:1
        command: [node, -e, 'require(''http'').createServer((req, res) => setTimeout(() => res.end(''7''), 10000)).listen(8080)']
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
      service: {}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: STOCK_URL, value: 'http://stock/levels'}, {name: HTTP_TIMEOUT, value: 3s}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  service: {}
  ingress: {}
  annotations: {nginx.ingress.kubernetes.io/proxy-read-timeout: '2'}
  steps: [rollout status deploy/stock, rollout status deploy/app]
  requests: ['http://NAMESPACE.test/stock']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30, logs deploy/stock --tail 12]
nginx-upstream-name:
  truth: proxy_pass names backend, as in the Compose file, but the Service is named api, so nginx exits at start.
  workloads:
    api:
      container:
        image: skiff-test-programs:1
        command: [orders]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
      service: {}
  configMaps:
    nginx:
      site.conf: |
        server {
          listen 8080;
          location = /healthz { return 200; access_log off; }
          location / { proxy_pass http://backend; proxy_connect_timeout 500ms; }
        }
  container:
    image: skiff-test-programs:1
    command: [nginx, -g, daemon off;]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
    volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
  pod: {volumes: [{name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
nginx-root:
  truth: The files are mounted at /srv/www, but root is /srv/site. The fallback to /index.html cycles, and every request answers 500.
  configMaps:
    nginx:
      site.conf: |
        server {
          listen 8080;
          root /srv/site;
          location / { try_files $uri /index.html; }
        }
    site: {index.html: <h1>shop</h1>}
  container:
    image: skiff-test-programs:1
    command: [nginx, -g, daemon off;]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
    volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}, {name: site, mountPath: /srv/www}]
  pod: {volumes: [{name: nginx, configMap: {name: nginx}}, {name: site, configMap: {name: site}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/cart']
  show: [logs deploy/app --all-containers --tail 30]
postgres-read-only:
  truth: DATABASE_URL names the standby db-replica instead of db. Reads work, and /checkout answers 500.
  workloads:
    db: *postgres
    db-replica:
      container:
        image: skiff-test-programs:1
        command: [start-postgres]
        env: [{name: POSTGRES_PASSWORD, value: tulip-42}, {name: PRIMARY_HOST, value: db}]
        ports: [{containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5}
      service: {ports: [{port: 5432}]}
      pod:
        initContainers: [*wait-for-postgres]
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db-replica/shop?sslmode=disable'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers:
      - name: wait
        image: skiff-test-programs:1
        command: [sh, -c, until busybox nc -w 2 db-replica 5432 -e true; do sleep 2; done]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/orders', 'http://NAMESPACE.test/checkout']
  show: [logs deploy/app --all-containers --tail 30, logs deploy/db-replica --tail 12]
postgres-standby:
  truth: The primary and its standby work. The primary's probe runs pg_isready as root, for which PostgreSQL logs FATAL each time.
  healthy: true
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-postgres]
        env:
          - {name: POSTGRES_PASSWORD, value: tulip-42}
          - {name: INIT_SQL, value: 'CREATE TABLE orders (id serial PRIMARY KEY, total int); INSERT INTO orders (total) VALUES (10);'}
        readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 5, timeoutSeconds: 3}
        ports: [{containerPort: 5432}]
      service: {ports: [{port: 5432}]}
    db-replica:
      container:
        image: skiff-test-programs:1
        command: [start-postgres]
        env: [{name: POSTGRES_PASSWORD, value: tulip-42}, {name: PRIMARY_HOST, value: db}]
        ports: [{containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5}
      service: {ports: [{port: 5432}]}
      pod:
        initContainers: [*wait-for-postgres]
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop?sslmode=disable'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app, rollout status deploy/db-replica]
  requests: ['http://NAMESPACE.test/orders', 'http://NAMESPACE.test/checkout']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30, logs deploy/db --tail 12, logs deploy/db-replica --tail 12]
mariadb-option:
  truth: The mounted tuning.cnf has MySQL's option binlog_expire_logs_auto_purge, which MariaDB does not know, so it aborts.
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-mariadb]
        env: [{name: MARIADB_PASSWORD, value: tulip-42}, {name: INIT_SQL, value: 'CREATE TABLE orders (id serial, total int);'}]
        volumeMounts: [{name: tuning, mountPath: /etc/mysql/conf.d}]
        ports: [{containerPort: 3306}]
        readinessProbe: {tcpSocket: {port: 3306}, periodSeconds: 5}
      service: {ports: [{port: 3306}]}
      pod: {volumes: [{name: tuning, configMap: {name: tuning}}]}
  replicas: -1
  configMaps:
    tuning:
      tuning.cnf: |
        [mysqld]
        max_connections = 50
        binlog_expire_logs_auto_purge = ON
  after: 45
  ask: deploy/db
  show: [logs deploy/db --tail 12]
mariadb-memory:
  truth: MariaDB's memory limit of 40Mi is too low for it to start. The web pod waits for it in its init container.
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-mariadb]
        env: [{name: MARIADB_PASSWORD, value: tulip-42}, {name: INIT_SQL, value: 'CREATE TABLE orders (id serial, total int);'}]
        resources: {limits: {memory: 40Mi}}
        ports: [{containerPort: 3306}]
        readinessProbe: {tcpSocket: {port: 3306}, periodSeconds: 5}
      service: {ports: [{port: 3306}]}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_DRIVER, value: mysql}, {name: DATABASE_URL, value: 'shop:tulip-42@tcp(db:3306)/shop'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-mariadb]
  service: {}
  ingress: {}
  after: 45
  requests: ['http://NAMESPACE.test/orders']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30, logs deploy/db --tail 12]
mariadb-ping:
  truth: MariaDB works. Its liveness probe pings without a password, which succeeds but logs 'Access denied', and the TCP probe logs aborted connections.
  healthy: true
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-mariadb]
        env: [{name: MARIADB_PASSWORD, value: tulip-42}, {name: INIT_SQL, value: 'CREATE TABLE orders (id serial, total int);'}]
        livenessProbe:
          exec: {command: [mariadb-admin, ping, --host, 127.0.0.1]}
          initialDelaySeconds: 30
          periodSeconds: 5
          timeoutSeconds: 5
          failureThreshold: 12
        ports: [{containerPort: 3306}]
        readinessProbe: {tcpSocket: {port: 3306}, periodSeconds: 5}
      service: {ports: [{port: 3306}]}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_DRIVER, value: mysql}, {name: DATABASE_URL, value: 'shop:tulip-42@tcp(db:3306)/shop'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-mariadb]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/orders', 'http://NAMESPACE.test/checkout']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30, logs deploy/db --tail 12]
redis-full:
  truth: Redis has reached maxmemory and its policy is noeviction, so it refuses writes, and /visits answers 500.
  workloads:
    cache:
      container:
        image: skiff-test-programs:1
        command: [redis-server, --protected-mode, 'no', --maxmemory, 4mb]
        workingDir: /data
        ports: [{containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 5}
      service: {ports: [{port: 6379}]}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: REDIS_URL, value: 'redis://cache:6379'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-redis]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app, exec deploy/cache -- redis-cli setrange sessions 8000000 x]
  requests: ['http://NAMESPACE.test/visits']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30, logs deploy/cache --tail 12]
redis-protected:
  truth: Redis has no password and runs in protected mode, so it refuses clients from other pods. Its own probe passes, and /visits answers 500.
  workloads:
    cache:
      container:
        image: skiff-test-programs:1
        command: [redis-server, --appendonly, 'yes']
        workingDir: /data
        readinessProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 5, timeoutSeconds: 3}
        ports: [{containerPort: 6379}]
      service: {ports: [{port: 6379}]}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: REDIS_URL, value: 'redis://cache:6379'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-redis]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/visits']
  show: [logs deploy/app --all-containers --tail 30, logs deploy/cache --tail 12]
