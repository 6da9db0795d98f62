# Further cases of real programs, as in programs.yaml. They were drawn after the rules were written, to score them.
python-circular-import:
  truth: The new release's models.py imports web.py, which imports it, so Gunicorn's worker fails to boot. The old pod still serves.
  configMaps:
    src:
      web.py: |
        import flask
        from models import Order
        app = flask.Flask(__name__)
        @app.get("/")
        def index():
            return Order.table
      models.py: |
        class Order:
            table = "orders"
  container:
    image: &image skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    volumeMounts: &source [{name: src, mountPath: /app}]
    readinessProbe: &root {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: &volumes [{name: src, configMap: {name: src}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - 'patch cm src -p {"data":{"models.py":"from\u0020web\u0020import\u0020app\nclass\u0020Order:\n\ttable=app.name\n"}}'
    - rollout restart deploy/app
  requests: ['http://NAMESPACE.test/']
  show: [get pods, logs -l app=app --all-containers --tail 40]
python-worker-timeout:
  truth: The report takes 8 s, but Gunicorn's --timeout is 3, so it kills the worker during each request for /report. The pod stays ready.
  configMaps:
    src:
      web.py: |
        import time, warnings, flask
        warnings.warn("Using the in-memory storage for tracking rate limits as no storage was explicitly specified.")
        app = flask.Flask(__name__)
        @app.get("/report")
        def report():
            for month in range(8):
                time.sleep(1)
            return "report"
  container:
    image: *image
    command: [gunicorn, --bind, ':8080', --workers, '2', --timeout, '3', --preload, --access-logfile, '-', 'web:app']
    volumeMounts: *source
    readinessProbe: &tcp {tcpSocket: {port: 8080}, periodSeconds: 5}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/report']
  ask: service/app
  show: &logs [get pods, logs deploy/app --all-containers --tail 30]
python-recycled-workers:
  truth: Every request succeeds. Gunicorn replaces its worker after every ten requests, as --max-requests asks, and logs each exit and boot.
  healthy: true
  configMaps:
    src:
      web.py: |
        import flask
        app = flask.Flask(__name__)
        @app.get("/")
        def index():
            return "shop"
        @app.get("/admin/failed-payments")
        def failed():
            return []
  container:
    image: *image
    command: [gunicorn, --bind, ':8080', --workers, '2', --preload, --max-requests, '10', --access-logfile, '-', 'web:app']
    volumeMounts: *source
    readinessProbe: *root
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/admin/failed-payments?error=timeout']
  show: *logs
node-token-newline:
  truth: The Secret's STOCK_TOKEN ends in a newline, so Node refuses it as a header, and /stock answers 500. The service stock is fine.
  secrets: {tokens: {STOCK_TOKEN: "placeholder\n"}}
  workloads:
    stock:
      container:
        image: *image
        command: [orders]
        readinessProbe: &healthz {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
      service: {}
  configMaps:
    src:
      server.js: |
        const app = require('express')(), http = require('http');
        const log = (level, message, more) => console.log(JSON.stringify({level, message, ...more, timestamp: new Date()}));
        log('warn', 'SENTRY_DSN is not set, errors will not be reported');
        app.get('/healthz', (req, res) => res.send('ok'));
        app.get('/stock', (req, res, next) => {
          http.get('http://stock/', {headers: {Authorization: `Bearer ${process.env.STOCK_TOKEN}`}}, answer => answer.pipe(res)).on('error', next);
        });
        app.use((err, req, res, next) => {
          log('error', err.message, {code: err.code, url: req.url, stack: err.stack});
          res.sendStatus(500);
        });
        app.listen(8080, () => log('info', 'listening on 8080'));
  container:
    image: *image
    command: [node, server.js]
    envFrom: [{secretRef: {name: tokens}}]
    volumeMounts: *source
    readinessProbe: *healthz
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/stock, rollout status deploy/app]
  requests: ['http://NAMESPACE.test/stock']
  ask: ingress/app
  show: [get pods, logs deploy/app --tail 6]
node-wrong-entry:
  truth: The command runs app.js, which only exports the application, instead of server.js, which listens. Node exits with 0 again and again.
  configMaps:
    src:
      app.js: |
        const app = require('express')();
        const key = new Buffer('placeholder');
        app.get('/healthz', (req, res) => res.send('ok'));
        console.log('Loaded 1 route in', process.env.NODE_ENV, 'mode');
        module.exports = app;
      server.js: |
        require('./app').listen(8080, () => console.log('Listening on 8080'));
  container:
    image: *image
    command: [node, app.js]
    env: [{name: NODE_ENV, value: production}]
    volumeMounts: *source
    readinessProbe: *healthz
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  after: 60
  ask: service/app
  show: *logs
node-browser-reports:
  truth: The service works. It collects reports of errors in visitors' browsers, logs each with its stack, and answers 204.
  healthy: true
  configMaps:
    src:
      server.js: |
        const app = require('express')();
        const log = (level, msg, more) => console.log(JSON.stringify({time: new Date(), level, msg, ...more}));
        app.get('/healthz', (req, res) => res.send('ok'));
        app.get('/beacon', (req, res) => {
          res.sendStatus(204);
          log('info', 'browser report stored', {status: 204, report: {error: req.query.e, stack: `${req.query.e}\n    at ${req.query.at}`}});
        });
        app.listen(8080, () => log('info', 'listening'));
  container:
    image: *image
    command: [node, server.js]
    volumeMounts: *source
    readinessProbe: *healthz
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/beacon?e=TypeError:%20Failed%20to%20fetch&at=main.js:1:4711']
  ask: namespace/NAMESPACE
  show: [get pods, logs deploy/app --tail 8]
php-half-migrated:
  truth: An earlier run added the column status without recording the migration, so the Job adds it again, and MariaDB refuses the duplicate column.
  workloads:
    db:
      container:
        image: *image
        command: [start-mariadb]
        env:
          - {name: MARIADB_PASSWORD, value: tulip-42}
          - {name: INIT_SQL, value: "CREATE TABLE orders (id serial, total int, status text);\nCREATE TABLE migrations (name text);"}
        ports: [{containerPort: 3306}]
        readinessProbe: {tcpSocket: {port: 3306}, periodSeconds: 5}
      service: {ports: [{port: 3306}]}
    migrate:
      kind: Job
      spec: {backoffLimit: 1}
      container:
        image: *image
        command: [php, migrate.php]
        env: [{name: DB_PASSWORD, value: tulip-42}]
        volumeMounts: *source
      pod:
        volumes: *volumes
        initContainers: [&wait-for-mariadb {name: wait, image: *image, command: [sh, -c, until busybox nc -w 2 db 3306 -e true; do sleep 2; done]}]
  replicas: -1
  configMaps:
    src:
      migrate.php: |
        <?php
        $db = new PDO('mysql:host=db;dbname=shop', 'shop', getenv('DB_PASSWORD'));
        $done = $db->query('SELECT name FROM migrations')->fetchAll(PDO::FETCH_COLUMN);
        foreach (['2026_12_01_add_status' => 'ALTER TABLE orders ADD status text'] as $name => $sql) {
            if (in_array($name, $done)) continue;
            echo "Migrating: $name\n";
            $db->exec($sql);
            $db->prepare('INSERT INTO migrations VALUES (?)')->execute([$name]);
        }
  steps: [rollout status deploy/db]
  ask: job/migrate
  show: [get pods, logs job/migrate --tail 12]
php-session-store:
  truth: PHP's session.save_path names the host redis, but the Service is named cache, so session_start fails, and every page answers 500.
  workloads:
    cache: &redis
      container:
        image: *image
        command: [redis-server, --protected-mode, 'no']
        workingDir: /data
        ports: [{containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 5}
      service: {ports: [{port: 6379}]}
  configMaps:
    src:
      index.php: |
        <?php
        set_error_handler(fn($level, $text, $file, $line) => throw new ErrorException($text, 0, $level, $file, $line));
        session_start();
        echo "shop";
    ini: {session.ini: "session.save_handler = redis\nsession.save_path = \"tcp://redis:6379\"\n"}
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
    image: *image
    command: [php-fpm]
    volumeMounts: [{name: src, mountPath: /app}, {name: ini, mountPath: /etc/php/8.2/fpm/conf.d/session.ini, subPath: session.ini}]
    ports: [{containerPort: 9000}]
  sidecars:
    - name: nginx
      image: *image
      command: [nginx, -g, daemon off;]
      volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
      ports: [{containerPort: 8080}]
      readinessProbe: *tcp
  pod: {volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}, {name: ini, configMap: {name: ini}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/cache, rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [get pods, logs deploy/app --all-containers --tail 10]
ruby-unknown-job:
  doubted: true
  says: uninitialized constant
  truth: The scheduler enqueues InvoiceJob, which the worker's code does not define, so Sidekiq fails every job with a NameError. The pods keep running.
  workloads:
    cache: *redis
    scheduler:
      container:
        image: *image
        command: [ruby, schedule.rb]
        env: &redis-url [{name: REDIS_URL, value: 'redis://cache:6379/0'}]
        volumeMounts: *source
        ports: []
      pod: &after-redis
        volumes: *volumes
        initContainers: [&wait-for-redis {name: wait, image: *image, command: [sh, -c, until busybox nc -w 2 cache 6379 -e true; do sleep 2; done]}]
  configMaps:
    src:
      jobs.rb: |
        require 'sidekiq'
        $stdout.sync = true
        class ReceiptJob
          include Sidekiq::Worker
          def perform(order) = logger.info("sent #{order}")
        end
      schedule.rb: |
        require 'sidekiq'
        $stdout.sync = true
        Redis.silence_deprecations = true
        Redis.sadd_returns_boolean = false
        (1..600).each { |order| puts "enqueued #{Sidekiq::Client.push('class' => 'InvoiceJob', 'args' => [order])}"; sleep 4 }
  container:
    image: *image
    command: [sidekiq, --require, ./jobs.rb, --concurrency, '2', --environment, production]
    env: *redis-url
    volumeMounts: *source
    ports: []
  pod: *after-redis
  steps: [rollout status deploy/scheduler, rollout status deploy/app]
  show: [get pods, logs deploy/app --tail 60, logs deploy/scheduler --tail 4]
ruby-url-password:
  truth: "The password contains a # and a % that DATABASE_URL does not escape, so Active Record cannot parse the URL, and Puma exits at start."
  secrets: {db: {password: 'tu#l%ip-42'}}
  workloads:
    db:
      container:
        image: *image
        command: [start-postgres]
        env: [{name: POSTGRES_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
        ports: [{containerPort: 5432}]
        readinessProbe: &postgres-probe {tcpSocket: {port: 5432}, periodSeconds: 5}
      service: {ports: [{port: 5432}]}
  configMaps:
    src:
      config.ru: |
        require 'sinatra/base'
        require 'active_record'
        ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
        class Shop < Sinatra::Base
          get('/') { ActiveRecord::Base.connection.select_value('SELECT 1').to_s }
        end
        run Shop
  container:
    image: *image
    command: [puma, --environment, production, --port, '8080']
    env:
      - {name: DB_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
      - {name: DATABASE_URL, value: 'postgresql://shop:$(DB_PASSWORD)@db/shop'}
    volumeMounts: *source
    readinessProbe: *root
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/db]
  ask: namespace/NAMESPACE
  show: [get pods, logs deploy/app --tail 40]
java-heap-over-limit:
  truth: JAVA_TOOL_OPTIONS claims and touches a heap of 256 MB, but the container's limit is 128Mi, so the kernel kills the JVM at start.
  configMaps:
    src: &java
      Shop.java: |
        public class Shop {
          public static void main(String[] args) throws Exception {
            org.slf4j.LoggerFactory.getLogger(Shop.class).info("starting");
            var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(8080), 0);
            server.createContext("/", exchange -> { exchange.sendResponseHeaders(200, -1); exchange.close(); });
            server.start();
          }
        }
  container:
    image: *image
    command: [java, -cp, /usr/share/java/slf4j-api.jar, Shop.java]
    env: [{name: JAVA_TOOL_OPTIONS, value: '-Xms256m -Xmx256m -XX:+AlwaysPreTouch -XX:+UseSerialGC -XX:TieredStopAtLevel=1'}]
    resources: {limits: {memory: 128Mi}}
    volumeMounts: *source
    readinessProbe: *root
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: *logs
java-noisy-start:
  truth: The program works. Its only output is SLF4J's complaint that it failed to load a logger, and the collector's lines about Allocation Failure.
  healthy: true
  configMaps: {src: *java}
  container:
    image: *image
    command: [java, -cp, /usr/share/java/slf4j-api.jar, Shop.java]
    env: [{name: JAVA_TOOL_OPTIONS, value: '-Xmx64m -Xmn4m -Xlog:gc -XX:+ExitOnOutOfMemoryError -XX:+UseSerialGC -XX:TieredStopAtLevel=1'}]
    volumeMounts: *source
    readinessProbe: *root
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: service/app
  show: *logs
go-liveness-path:
  truth: A liveness probe for /health was added, but the program serves /healthz. It gets 404, and the working container is killed again and again.
  container:
    image: *image
    command: [orders]
    readinessProbe: *healthz
  spec: {strategy: {type: Recreate}}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - apply:
        replicas: 1
        spec: {strategy: {type: Recreate}}
        container:
          image: *image
          command: [orders]
          readinessProbe: *healthz
          livenessProbe: {httpGet: {path: /health, port: 8080}, periodSeconds: 3}
  requests: ['http://NAMESPACE.test/']
  after: 45
  show: [get pods, logs deploy/app --tail 12, get events]
nginx-big-header:
  truth: The API's login sets a cookie of 6 kB, more than nginx's default proxy_buffer_size, so /login answers 502. The API answers 200, and other pages work.
  workloads:
    api:
      container: {image: *image, command: [node, server.js], volumeMounts: *source, readinessProbe: *tcp}
      pod: {volumes: *volumes}
      service: {}
  configMaps:
    src:
      server.js: |
        const app = require('express')();
        app.use((req, res, next) => { res.on('finish', () => console.log(req.method, req.url, res.statusCode)); next(); });
        app.get('/', (req, res) => res.send('shop'));
        app.get('/login', (req, res) => res.cookie('id_token', 'a'.repeat(3000)).cookie('access_token', 'b'.repeat(3000)).send('welcome'));
        app.listen(8080);
    nginx:
      site.conf: |
        server {
          listen 8080;
          location = /healthz { return 200; access_log off; }
          location / { proxy_pass http://api; }
        }
  container: &nginx
    image: *image
    command: [nginx, -g, daemon off;]
    readinessProbe: *healthz
    volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
  pod: &nginx-pod {volumes: [{name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/api, rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/login']
  ask: ingress/app
  show: [get pods, logs deploy/app --tail 10, logs deploy/api --tail 4]
nginx-rate-limit:
  truth: The site works. A bot polls /search beyond its allowance, and nginx refuses it with 429, as intended, logging each at the level error.
  healthy: true
  workloads:
    api:
      container: {image: *image, command: [orders], readinessProbe: *healthz}
      service: {}
  configMaps:
    nginx:
      site.conf: |
        limit_req_zone $binary_remote_addr zone=search:1m rate=6r/m;
        limit_req_status 429;
        server {
          listen 8080;
          location = /healthz { return 200; access_log off; }
          location = /search { limit_req zone=search; proxy_pass http://api/; }
          location / { proxy_pass http://api; }
        }
  container: *nginx
  pod: *nginx-pod
  service: {}
  ingress: {}
  steps: [rollout status deploy/api, rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/search?q=shoes']
  ask: ingress/app
  show: [get pods, logs deploy/app --tail 14]
postgres-held-lock:
  truth: The backfill locked the table orders and left its transaction open, so the web pod's queries hit their lock_timeout, and /orders answers 500.
  workloads:
    db:
      container:
        image: *image
        command: [start-postgres]
        env: &postgres-env
          - {name: POSTGRES_PASSWORD, value: tulip-42}
          - {name: INIT_SQL, value: 'CREATE TABLE orders (id serial PRIMARY KEY, total int);'}
        ports: [{containerPort: 5432}]
        readinessProbe: *postgres-probe
      service: {ports: [{port: 5432}]}
  configMaps:
    src:
      backfill.py: |
        import time, os, psycopg2
        db = psycopg2.connect(os.environ["DATABASE_URL"])
        db.cursor().execute("ALTER TABLE orders ADD COLUMN IF NOT EXISTS currency text")
        print("schema is ready, waiting for batches")
        time.sleep(3600)
  container:
    image: *image
    command: [orders]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop?sslmode=disable&lock_timeout=500'}]
    readinessProbe: *healthz
  pod: &after-postgres
    initContainers: [{name: wait, image: *image, command: [sh, -c, until busybox nc -w 2 db 5432 -e true; do sleep 2; done]}]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - apply:
        workloads:
          backfill:
            container:
              image: *image
              command: [python3, backfill.py]
              env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}]
              volumeMounts: *source
              ports: []
            pod: {volumes: *volumes}
    - rollout status deploy/backfill
  requests: ['http://NAMESPACE.test/orders']
  ask: namespace/NAMESPACE
  show: [get pods, logs deploy/app --tail 8, logs deploy/db --tail 8, logs deploy/backfill]
postgres-old-data:
  truth: The volume holds a data directory of PostgreSQL 13, and the image has version 15, which refuses it and exits.
  kind: StatefulSet
  claims: {data: {}}
  container:
    image: *image
    command: [start-postgres]
    env: *postgres-env
    ports: [{containerPort: 5432}]
    readinessProbe: *postgres-probe
    volumeMounts: &data [{name: data, mountPath: /var/lib/postgresql}]
  pod:
    volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
    initContainers:
      - name: restore
        image: *image
        command: [sh, -c, 'test -d $PGDATA || { install -d -m 700 -o postgres $PGDATA && gosu postgres initdb -A trust --no-sync >/dev/null && echo 13 >$PGDATA/PG_VERSION; }']
        volumeMounts: *data
  service: {ports: [{port: 5432}]}
  steps: [{run: logs app-0 -c main, prints: FATAL}]
  ask: statefulset/app
  show: [get pods, logs app-0 --tail 12]
postgres-verbose-log:
  truth: All requests succeed. PostgreSQL logs each statement with its duration, each connection and disconnection, and frequent checkpoints.
  healthy: true
  workloads:
    db:
      container:
        image: *image
        command: [start-postgres, -c, log_min_duration_statement=0, -c, log_connections=on, -c, log_disconnections=on, -c, checkpoint_timeout=30s]
        env: *postgres-env
        ports: [{containerPort: 5432}]
        readinessProbe: {exec: {command: [psql, -h, 127.0.0.1, 'postgresql://shop:tulip-42@127.0.0.1/shop', -c, "SET statement_timeout = '2s'; DROP TABLE IF EXISTS failed_probe"]}, periodSeconds: 5, timeoutSeconds: 4}
      service: {ports: [{port: 5432}]}
  container:
    image: *image
    command: [orders]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop?sslmode=disable'}]
    readinessProbe: *healthz
  pod: *after-postgres
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/orders', 'http://NAMESPACE.test/checkout']
  ask: namespace/NAMESPACE
  show: [get pods, logs deploy/app --tail 6, logs deploy/db --tail 16]
mariadb-lost-tables:
  truth: MariaDB has no volume, so its restart lost the tables that the program's init container had made, and /orders answers 500.
  workloads:
    db:
      spec: {strategy: {type: Recreate}}
      container:
        image: *image
        command: [start-mariadb]
        env: [{name: MARIADB_PASSWORD, value: tulip-42}]
        ports: [{containerPort: 3306}]
        readinessProbe: {tcpSocket: {port: 3306}, periodSeconds: 5}
      service: {ports: [{port: 3306}]}
  configMaps: {src: {schema.sql: 'CREATE TABLE IF NOT EXISTS orders (id serial, total int)'}}
  container:
    image: *image
    command: [orders]
    env: &mysql-env [{name: DATABASE_DRIVER, value: mysql}, {name: DATABASE_URL, value: 'shop:tulip-42@tcp(db:3306)/shop'}]
    readinessProbe: *healthz
  pod:
    volumes: *volumes
    initContainers:
      - *wait-for-mariadb
      - {name: migrate, image: *image, command: [orders, -migrate, schema.sql], env: *mysql-env, volumeMounts: *source}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then: [rollout restart deploy/db, rollout status deploy/db]
  requests: ['http://NAMESPACE.test/orders']
  show: [get pods, logs deploy/app --tail 8, logs deploy/db --tail 6]
redis-database-index:
  truth: REDIS_URL selects database 16, but Redis has only 0 to 15, so /visits answers 500. Redis is fine.
  workloads: {cache: *redis}
  configMaps:
    src:
      web.py: |
        import os, fastapi, redis
        app = fastapi.FastAPI()
        cache = redis.Redis.from_url(os.environ["REDIS_URL"])
        @app.get("/healthz")
        def health():
            return "ok"
        @app.get("/visits")
        def visits():
            return cache.incr("visits")
  container:
    image: *image
    command: [python3, -m, uvicorn, --host, 0.0.0.0, --port, '8080', 'web:app']
    env: [{name: REDIS_URL, value: 'redis://cache:6379/16'}]
    volumeMounts: *source
    readinessProbe: *healthz
  pod: *after-redis
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/visits']
  ask: service/app
  show: [get pods, logs deploy/app --tail 12]
