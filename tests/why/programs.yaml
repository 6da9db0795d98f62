# Failures and healthy but unusual set-ups of real programs, in the format of cases.yaml. Their image is made by
# tests/clients/programs/. The cases were written without knowledge of the rules. Each `truth` is model-labelled, was
# written before the case first ran, and was then compared with the programs' output and responses.
python-redirect:
  truth: Django has SECURE_SSL_REDIRECT but does not trust X-Forwarded-Proto, so it redirects each HTTPS request to the same URL.
  certificates: {tls: {hosts: [NAMESPACE.test]}}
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
            SECURE_SSL_REDIRECT=True,
        )
        urlpatterns = [path("", lambda request: HttpResponse("shop")), path("cart/", lambda request: HttpResponse("cart"))]
        app = get_wsgi_application()
  container:
    image: skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    env: [{name: ALLOWED_HOSTS, value: NAMESPACE.test}]
    volumeMounts: &source [{name: src, mountPath: /app}]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
  pod: {volumes: &volumes [{name: src, configMap: {name: src}}]}
  service: {}
  ingress: {tls: [{hosts: [NAMESPACE.test], secretName: tls}]}
  steps: [rollout status deploy/app]
  requests: ['https://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
python-column:
  truth: The new release reads the column orders.coupon, which no migration has added. The pod is ready, and /orders answers 500.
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
  configMaps:
    src:
      web.py: |
        import os, flask, sqlalchemy
        app = flask.Flask(__name__)
        engine = sqlalchemy.create_engine(os.environ["DATABASE_URL"])
        @app.get("/healthz")
        def health():
            return "ok"
        @app.get("/orders")
        def orders():
            with engine.connect() as db:
                return [dict(row) for row in db.execute(sqlalchemy.text("SELECT id, total FROM orders")).mappings()]
  container:
    image: skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: *volumes
    initContainers: [&wait-for-postgres {name: wait, image: 'skiff-test-programs:1', command: [sh, -c, until busybox nc -w 2 db 5432 -e true; do sleep 2; done]}]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - apply:
        configMaps:
          src:
            web.py: |
              import os, flask, sqlalchemy
              app = flask.Flask(__name__)
              engine = sqlalchemy.create_engine(os.environ["DATABASE_URL"])
              @app.get("/healthz")
              def health():
                  return "ok"
              @app.get("/orders")
              def orders():
                  with engine.connect() as db:
                      return [dict(row) for row in db.execute(sqlalchemy.text("SELECT id, total, coupon FROM orders")).mappings()]
    - rollout restart deploy/app
    - rollout status deploy/app
  requests: ['http://NAMESPACE.test/orders']
  ask: ingress/app
  show: [logs -l app=app --all-containers --tail 30]
python-broker:
  truth: The worker reads CELERY_BROKER_URL but gets REDIS_URL, so it tries the default broker on 127.0.0.1:5672 forever and does no work.
  workloads:
    cache: &redis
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
    env: [{name: REDIS_URL, value: 'redis://cache:6379/0'}]
    volumeMounts: *source
    ports: []
  pod:
    volumes: *volumes
    initContainers: [&wait-for-redis {name: wait, image: 'skiff-test-programs:1', command: [sh, -c, until busybox nc -w 2 cache 6379 -e true; do sleep 2; done]}]
  steps: [rollout status deploy/app]
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30]
python-settings:
  truth: The program requires STRIPE_API_KEY, but the Secret's key is STRIPE_KEY, so Pydantic's validation fails at start.
  secrets: {payments: {STRIPE_KEY: placeholder}}
  configMaps:
    src:
      web.py: |
        import fastapi, pydantic
        class Settings(pydantic.BaseSettings):
            shop_name: str = "shop"
            stripe_api_key: str
        settings = Settings()
        app = fastapi.FastAPI()
  container:
    image: skiff-test-programs:1
    command: [python3, -m, uvicorn, --host, 0.0.0.0, --port, '8080', 'web:app']
    volumeMounts: *source
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
    envFrom: [{secretRef: {name: payments}}]
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  show: [logs deploy/app --all-containers --tail 30]
python-scanners:
  truth: Django works. Scanners get 404 with a warning each, /cart is redirected to /cart/, and /account to the start page.
  healthy: true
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
            LOGGING={"version": 1, "disable_existing_loggers": False,
                     "handlers": {"out": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["out"]}},
        )
        urlpatterns = [path("", lambda request: HttpResponse("shop")), path("cart/", lambda request: HttpResponse("cart")),
                       path("account", lambda request: redirect("/?next=/account"))]
        app = get_wsgi_application()
  container:
    image: skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    env: [{name: ALLOWED_HOSTS, value: NAMESPACE.test}]
    volumeMounts: *source
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/cart', 'http://NAMESPACE.test/account', 'http://NAMESPACE.test/.env', 'http://NAMESPACE.test/wp-login.php', 'http://NAMESPACE.test/.git/config']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
node-heap:
  truth: NODE_OPTIONS limits the heap to 32 MB, too little for the catalogue, so V8 aborts. The container's limit of 512Mi is not reached.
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
        const catalogue = Array.from({length: 800000}, (_, id) => ({id, name: `product ${id}`, tags: [id]}));
        app.get('/', (req, res) => res.json(catalogue[0]));
        app.listen(8080, () => log(30, 'server started'));
  container:
    image: skiff-test-programs:1
    command: [node, server.js]
    env: [{name: NODE_OPTIONS, value: --max-old-space-size=32}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
    resources: {limits: {memory: 512Mi}}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30]
node-loopback:
  truth: HOST is not set, so the server listens only on 127.0.0.1, and the gateway cannot connect.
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
        app.listen(process.env.PORT, process.env.HOST || '127.0.0.1', () => log(30, 'server started'));
  container:
    image: skiff-test-programs:1
    command: [node, server.js]
    env: [{name: PORT, value: '8080'}, {name: NODE_ENV, value: production}]
    volumeMounts: *source
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
node-pool:
  truth: The handler never releases its database connections. After five requests the pool is empty, and each further one answers 500. PostgreSQL is fine.
  workloads:
    db: *postgres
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
        const pool = new (require('pg').Pool)({connectionString: process.env.DATABASE_URL, max: 5, connectionTimeoutMillis: 300});
        app.get('/orders', async (req, res) => {
          try {
            const client = await pool.connect();
            res.json((await client.query('SELECT * FROM orders')).rows);
          } catch (err) {
            log(50, 'request errored', {err: {type: err.name, message: err.message, stack: err.stack}});
            res.sendStatus(500);
          }
        });
        app.listen(8080, () => log(30, 'server started'));
  container:
    image: skiff-test-programs:1
    command: [node, server.js]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: *volumes
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/orders']
  show: [logs deploy/app --all-containers --tail 30]
node-login:
  truth: The API works. Clients without a valid token get 401, which it logs as a warning with a stack.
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
        app.use((req, res) => {
          if (req.headers.authorization === `Bearer ${process.env.API_TOKEN}`) return res.json({user: 'ann'});
          const err = new Error('Unauthorized: invalid or missing token');
          log(40, 'authentication failed', {err: {message: err.message, stack: err.stack.split('\n', 3).join('\n')}});
          res.sendStatus(401);
        });
        app.listen(8080, () => log(30, 'server started'));
  container:
    image: skiff-test-programs:1
    command: [node, server.js]
    env: [{name: API_TOKEN, value: placeholder}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/api/me', 'http://NAMESPACE.test/api/orders']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
php-script-path:
  doubted: true
  says: Primary script unknown
  truth: nginx passes /var/www/html/index.php to PHP-FPM, but the code is mounted at /app, so every request answers 404.
  configMaps:
    src:
      index.php: |
        <?php
        echo "shop";
    nginx:
      site.conf: |
        server {
          listen 8080;
          location / {
            include fastcgi_params;
            fastcgi_param SCRIPT_FILENAME /var/www/html/index.php;
            fastcgi_pass 127.0.0.1:9000;
          }
        }
  container:
    image: skiff-test-programs:1
    command: [php-fpm]
    volumeMounts: *source
    ports: [{containerPort: 9000}]
  pod: {volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  sidecars: &nginx
    - name: nginx
      image: skiff-test-programs:1
      command: [nginx, -g, daemon off;]
      volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
      ports: [{containerPort: 8080}]
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
php-memory:
  truth: The export needs more than PHP's own memory_limit, which PHP_MEMORY_LIMIT sets to 16M, so it answers 500. The container has no limit.
  configMaps:
    src:
      index.php: |
        <?php
        ini_set('memory_limit', getenv('PHP_MEMORY_LIMIT'));
        $rows = [];
        for ($id = 0; $id < 3000; $id++) $rows[] = str_repeat("order $id;", 1000);
        echo count($rows);
    nginx: &fastcgi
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
    env: [{name: PHP_MEMORY_LIMIT, value: 16M}]
    volumeMounts: *source
    ports: [{containerPort: 9000}]
  pod: {volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  sidecars: *nginx
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/export']
  show: [logs deploy/app --all-containers --tail 30]
php-log-directory:
  truth: PHP-FPM's workers run as www-data and cannot write the log in /data, which belongs to root. Every request answers 500.
  configMaps:
    src:
      index.php: |
        <?php
        require 'Monolog/autoload.php';
        $log = new Monolog\Logger('shop', [new Monolog\Handler\StreamHandler(getenv('STORAGE_PATH') . '/shop.log')]);
        $log->info('page viewed');
        echo "shop";
    nginx: *fastcgi
  container:
    image: skiff-test-programs:1
    command: [php-fpm]
    env: [{name: STORAGE_PATH, value: /data}]
    volumeMounts: *source
    ports: [{containerPort: 9000}]
  pod: {volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  sidecars: *nginx
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30]
php-extension:
  truth: The new release calls mb_strtoupper, but the image lacks the extension mbstring. The probe gets 500, so the rollout is stuck.
  configMaps:
    src:
      index.php: |
        <?php
        echo "shop";
    nginx: *fastcgi
  container:
    image: skiff-test-programs:1
    command: [php-fpm]
    volumeMounts: *source
    ports: [{containerPort: 9000}]
  pod: {volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  sidecars:
    - name: nginx
      image: skiff-test-programs:1
      command: [nginx, -g, daemon off;]
      volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
      ports: [{containerPort: 8080}]
      readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  steps: [rollout status deploy/app]
  then:
    - apply:
        configMaps:
          src-2:
            index.php: |
              <?php
              echo mb_strtoupper("shop");
    - patch deploy app -p {"spec":{"template":{"spec":{"volumes":[{"name":"src","configMap":{"name":"src-2"}}]}}}}
  requests: ['http://NAMESPACE.test/']
  show: [logs -l app=app --all-containers --tail 30]
php-warnings:
  truth: Every page answers 200. Old code logs a deprecation and a warning for each request, which nginx repeats at the level error.
  healthy: true
  configMaps:
    src:
      index.php: |
        <?php
        error_reporting(E_ALL);
        class Cart {}
        $cart = new Cart();
        $cart->coupon = $_GET['coupon'];
        @include '/app/local-settings.php';
        echo "shop";
    nginx: *fastcgi
  container:
    image: skiff-test-programs:1
    command: [php-fpm]
    volumeMounts: *source
    ports: [{containerPort: 9000}]
  pod: {volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  sidecars: *nginx
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30]
ruby-session-secret:
  truth: The Secret's SESSION_SECRET is empty, so Rack's session middleware refuses it, and every request answers 500.
  secrets: {session: {secret: ''}}
  configMaps:
    src:
      config.ru: |
        require 'sinatra/base'
        class Shop < Sinatra::Base
          enable :logging
          enable :sessions
          set :session_secret, ENV.fetch('SESSION_SECRET')
          get('/up') { 'ok' }
          get('/') { 'shop' }
        end
        run Shop
  container:
    image: skiff-test-programs:1
    command: [puma, --environment, production, --port, '8080']
    env: [{name: SESSION_SECRET, valueFrom: {secretKeyRef: {name: session, key: secret}}}]
    volumeMounts: *source
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
ruby-migration:
  truth: The init container's migration adds a NOT NULL column without a default to a table that has rows, which PostgreSQL refuses.
  workloads:
    db: *postgres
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
            add_column :orders, :email, :string, null: false
          end
        end
  container:
    image: skiff-test-programs:1
    command: [puma, --environment, production, --port, '8080']
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /up, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: [{name: src, configMap: {name: src}}, {name: migrations, configMap: {name: migrations}}]
    initContainers:
      - *wait-for-postgres
      - name: migrate
        image: skiff-test-programs:1
        command: [ruby, migrate.rb]
        env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}]
        volumeMounts:
          - {name: src, mountPath: /app}
          - name: migrations
            mountPath: /migrations/20260105120000_add_email_to_orders.rb
            subPath: 20260105120000_add_email_to_orders.rb
  service: {}
  ingress: {}
  steps: [rollout status deploy/db]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
ruby-queue-password:
  truth: Redis requires a password, and the worker's REDIS_URL has none, so Sidekiq exits at start.
  workloads:
    cache:
      container:
        image: skiff-test-programs:1
        command: [redis-server, --requirepass, tulip-42]
        workingDir: /data
        ports: [{containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 5}
      service: {ports: [{port: 6379}]}
  configMaps:
    src:
      jobs.rb: |
        require 'sidekiq'
        class Receipt
          include Sidekiq::Worker
          def perform(order) = logger.info("sent receipt #{order}")
        end
  container:
    image: skiff-test-programs:1
    command: [sidekiq, --require, ./jobs.rb, --concurrency, '2', --environment, production]
    env: [{name: REDIS_URL, value: 'redis://cache:6379/0'}]
    volumeMounts: *source
    ports: []
  pod:
    volumes: *volumes
    initContainers: [*wait-for-redis]
  steps: [rollout status deploy/cache]
  show: [logs deploy/app --all-containers --tail 30, logs deploy/cache --tail 12]
ruby-probe-login:
  truth: Basic authentication also covers /up, so the readiness probe gets 401, and the Service has no ready pod.
  configMaps:
    src:
      config.ru: |
        require 'sinatra/base'
        class Shop < Sinatra::Base
          enable :logging
          use(Rack::Auth::Basic, 'staging') { |_, password| password == ENV['STAGING_PASSWORD'] }
          get('/up') { 'ok' }
          get('/') { 'shop' }
        end
        run Shop
  container:
    image: skiff-test-programs:1
    command: [puma, --environment, production, --port, '8080']
    env: [{name: STAGING_PASSWORD, value: tulip-42}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /up, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
ruby-retries:
  truth: Sidekiq works through its queue. Every fourth job has a customer's invalid address, and is logged with a backtrace and discarded.
  healthy: true
  workloads:
    cache: *redis
  configMaps:
    src:
      jobs.rb: |
        require 'sidekiq'
        class Receipt
          include Sidekiq::Worker
          sidekiq_options retry: false
          def perform(order)
            raise ArgumentError, "invalid recipient address for order #{order}" if order % 4 == 0
            logger.info("sent receipt #{order}")
          end
        end
        Sidekiq.configure_server { |config| config.on(:startup) { Thread.new { 1.upto(500) { Receipt.perform_async(_1); sleep 3 } } } }
  container:
    image: skiff-test-programs:1
    command: [sidekiq, --require, ./jobs.rb, --concurrency, '2', --environment, production]
    env: [{name: REDIS_URL, value: 'redis://cache:6379/0'}]
    volumeMounts: *source
    ports: []
  pod:
    volumes: *volumes
    initContainers: [*wait-for-redis]
  steps: [rollout status deploy/app]
  show: [logs deploy/app --all-containers --tail 30]
java-database-name:
  truth: JDBC_URL names the database shop_production, but the server has only shop, so the pool fails at start.
  workloads:
    db: *postgres
  configMaps:
    src:
      Shop.java: |
        public class Shop {
          static final org.slf4j.Logger log = org.slf4j.LoggerFactory.getLogger(Shop.class);
          public static void main(String[] args) throws Exception {
            ((ch.qos.logback.classic.Logger) org.slf4j.LoggerFactory.getLogger("ROOT")).setLevel(ch.qos.logback.classic.Level.INFO);
            var config = new com.zaxxer.hikari.HikariConfig();
            config.setJdbcUrl(System.getenv("JDBC_URL"));
            config.setUsername("shop");
            config.setPassword(System.getenv("DB_PASSWORD"));
            config.setMaximumPoolSize(2);
            var pool = new com.zaxxer.hikari.HikariDataSource(config);
            var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(8080), 0);
            server.createContext("/", exchange -> { exchange.sendResponseHeaders(200, -1); exchange.close(); });
            server.start();
            log.info("Started on port 8080");
          }
        }
  container:
    image: skiff-test-programs:1
    command: [java, -cp, '/usr/share/java/HikariCP.jar:/usr/share/java/postgresql.jar:/usr/share/java/slf4j-api.jar:/usr/share/java/logback-core.jar:/usr/share/java/logback-classic.jar', Shop.java]
    env:
      - {name: JAVA_TOOL_OPTIONS, value: '-Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1'}
      - {name: JDBC_URL, value: 'jdbc:postgresql://db/shop_production'}
      - {name: DB_PASSWORD, value: tulip-42}
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: *volumes
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/db]
  after: 45
  show: [logs deploy/app --all-containers --tail 30]
java-url-scheme:
  truth: JDBC_URL was changed to a postgres:// URL, which no JDBC driver accepts. The new pod crashes.
  workloads:
    db: *postgres
  configMaps:
    src:
      Shop.java: |
        public class Shop {
          static final org.slf4j.Logger log = org.slf4j.LoggerFactory.getLogger(Shop.class);
          public static void main(String[] args) throws Exception {
            ((ch.qos.logback.classic.Logger) org.slf4j.LoggerFactory.getLogger("ROOT")).setLevel(ch.qos.logback.classic.Level.INFO);
            var config = new com.zaxxer.hikari.HikariConfig();
            config.setJdbcUrl(System.getenv("JDBC_URL"));
            config.setUsername("shop");
            config.setPassword(System.getenv("DB_PASSWORD"));
            config.setMaximumPoolSize(2);
            var pool = new com.zaxxer.hikari.HikariDataSource(config);
            var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(8080), 0);
            server.createContext("/", exchange -> { exchange.sendResponseHeaders(200, -1); exchange.close(); });
            server.start();
            log.info("Started on port 8080");
          }
        }
  container:
    image: skiff-test-programs:1
    command: [java, -cp, '/usr/share/java/HikariCP.jar:/usr/share/java/postgresql.jar:/usr/share/java/slf4j-api.jar:/usr/share/java/logback-core.jar:/usr/share/java/logback-classic.jar', Shop.java]
    env:
      - {name: JAVA_TOOL_OPTIONS, value: '-Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1'}
      - {name: JDBC_URL, value: 'jdbc:postgresql://db/shop'}
      - {name: DB_PASSWORD, value: tulip-42}
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: *volumes
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - patch deploy app -p {"spec":{"template":{"spec":{"containers":[{"name":"main","env":[{"name":"JDBC_URL","value":"postgres://db:5432/shop"}]}]}}}}
  after: 45
  requests: ['http://NAMESPACE.test/']
  ask: namespace/NAMESPACE
  show: [logs -l app=app --all-containers --tail 30]
java-optional-file:
  truth: The program works. Its last output is a stack trace from the start, about an optional file that it does without.
  healthy: true
  workloads:
    db: *postgres
  configMaps:
    src:
      Shop.java: |
        public class Shop {
          static final org.slf4j.Logger log = org.slf4j.LoggerFactory.getLogger(Shop.class);
          public static void main(String[] args) throws Exception {
            ((ch.qos.logback.classic.Logger) org.slf4j.LoggerFactory.getLogger("ROOT")).setLevel(ch.qos.logback.classic.Level.INFO);
            var config = new com.zaxxer.hikari.HikariConfig();
            config.setJdbcUrl(System.getenv("JDBC_URL"));
            config.setUsername("shop");
            config.setPassword(System.getenv("DB_PASSWORD"));
            config.setMaximumPoolSize(2);
            var pool = new com.zaxxer.hikari.HikariDataSource(config);
            try {
              new java.io.FileInputStream("/etc/shop/overrides.properties").close();
            } catch (java.io.IOException error) {
              log.error("Could not read overrides, using defaults", error);
            }
            var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(8080), 0);
            server.createContext("/", exchange -> { exchange.sendResponseHeaders(200, -1); exchange.close(); });
            server.start();
            log.info("Started on port 8080");
          }
        }
  container:
    image: skiff-test-programs:1
    command: [java, -cp, '/usr/share/java/HikariCP.jar:/usr/share/java/postgresql.jar:/usr/share/java/slf4j-api.jar:/usr/share/java/logback-core.jar:/usr/share/java/logback-classic.jar', Shop.java]
    env:
      - {name: JAVA_TOOL_OPTIONS, value: '-Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1'}
      - {name: JDBC_URL, value: 'jdbc:postgresql://db/shop'}
      - {name: DB_PASSWORD, value: tulip-42}
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: *volumes
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  show: [logs deploy/app --all-containers --tail 30]
go-nil:
  truth: settings.json has the key rate instead of rates, so /price panics on a nil pointer, and the gateway answers 502. The process keeps running.
  configMaps: {src: {settings.json: '{"shop": "Tulips", "rate": {"tax": 0.2}}'}}
  container:
    image: skiff-test-programs:1
    command: [orders, -config, settings.json]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod: {volumes: *volumes}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/price']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
go-ssl-mode:
  truth: DATABASE_URL lacks sslmode=disable. The driver requires TLS by default, and the server has none.
  secrets: {db: {url: 'postgresql://shop:tulip-42@db/shop'}}
  workloads:
    db: *postgres
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_URL, valueFrom: {secretKeyRef: {name: db, key: url}}}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/db]
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30]
go-duration:
  truth: HTTP_TIMEOUT in the ConfigMap was changed from 5s to 30, which has no unit. After the restart, the pod crashes.
  container:
    image: skiff-test-programs:1
    command: [orders]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
    envFrom: [{configMapRef: {name: settings}}]
  service: {}
  ingress: {}
  configMaps: {settings: {HTTP_TIMEOUT: 5s, REGION: eu}}
  spec: {strategy: {type: Recreate}}
  steps: [rollout status deploy/app]
  then: ['patch cm settings -p {"data":{"HTTP_TIMEOUT":"30","REGION":"eu-west"}}', rollout restart deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs -l app=app --all-containers --tail 30]
go-migration:
  truth: The Job's migration refers to the table purchases, which is named orders, so the Job fails. The web pod works.
  workloads:
    db: *postgres
    migrate:
      kind: Job
      spec: {backoffLimit: 1}
      container:
        image: skiff-test-programs:1
        command: [orders, -migrate, 0002.sql]
        env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop?sslmode=disable'}]
        volumeMounts: *source
      pod:
        initContainers: [*wait-for-postgres]
        volumes: *volumes
  configMaps: {src: {0002.sql: 'CREATE TABLE coupons (id int PRIMARY KEY, order_id int REFERENCES purchases (id));'}}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop?sslmode=disable'}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: *volumes
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/orders']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30, logs job/migrate --tail 12]
go-late-database:
  truth: The program exited until its database was deployed, and has worked since. Its restarts are in the past.
  healthy: true
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop?sslmode=disable'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  service: {}
  ingress: {}
  steps:
    - {wait: 8}
    - apply:
        workloads:
          db: *postgres
    - rollout status deploy/app
  after: 90
  requests: ['http://NAMESPACE.test/orders', 'http://NAMESPACE.test/checkout', 'http://NAMESPACE.test/favicon.ico']
  show: [logs deploy/app --all-containers --tail 30]
nginx-upstream-port:
  truth: proxy_pass uses the container's port 8080, but the Service api has only port 80, so all pages fail with a gateway error.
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
          location / { proxy_pass http://api:8080; proxy_connect_timeout 500ms; }
        }
  container:
    image: skiff-test-programs:1
    command: [nginx, -g, daemon off;]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
    volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
  pod: {volumes: [{name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/api, rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
nginx-user:
  truth: The pod was changed to run as user 1000, who cannot create nginx's directories in /var/lib/nginx. The new pod crashes.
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
    volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}, {name: site, mountPath: /srv/site}]
  pod: {volumes: [{name: nginx, configMap: {name: nginx}}, {name: site, configMap: {name: site}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then: ['patch deploy app -p {"spec":{"template":{"spec":{"securityContext":{"runAsUser":1000,"runAsNonRoot":true}}}}}']
  requests: ['http://NAMESPACE.test/']
  show: [logs -l app=app --all-containers --tail 30]
nginx-missing-files:
  truth: The site works. Requests for files that it never had answer 404 or 403, and nginx logs each at the level error.
  healthy: true
  configMaps:
    nginx:
      site.conf: |
        server {
          listen 8080;
          root /srv/site;
          location ~ /\. { deny all; }
        }
    site: {index.html: <h1>shop</h1>}
  container:
    image: skiff-test-programs:1
    command: [nginx, -g, daemon off;]
    readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
    volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}, {name: site, mountPath: /srv/site}]
  pod: {volumes: [{name: nginx, configMap: {name: nginx}}, {name: site, configMap: {name: site}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/favicon.ico', 'http://NAMESPACE.test/apple-touch-icon.png', 'http://NAMESPACE.test/.git/config', 'http://NAMESPACE.test/phpmyadmin/index.php']
  show: [logs deploy/app --all-containers --tail 30]
nginx-moved:
  truth: The old domain only redirects to the new one, so every request answers 301, as intended.
  healthy: true
  configMaps:
    nginx:
      site.conf: |
        server {
          listen 8080;
          return 301 https://www.shop.test$request_uri;
        }
  container:
    image: skiff-test-programs:1
    command: [nginx, -g, daemon off;]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
    volumeMounts: [{name: nginx, mountPath: /etc/nginx/conf.d}]
  pod: {volumes: [{name: nginx, configMap: {name: nginx}}]}
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/cart']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30]
postgres-password:
  truth: The Secret's password was changed, but PostgreSQL reads it only for an empty data directory and keeps the old one. The program cannot log in.
  secrets: {db: {password: tulip-42}}
  claims: {data: {}}
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-postgres]
        env:
          - {name: POSTGRES_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
          - {name: INIT_SQL, value: 'CREATE TABLE orders (id serial PRIMARY KEY, total int); INSERT INTO orders (total) VALUES (10);'}
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
        ports: [{containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5}
      service: {ports: [{port: 5432}]}
      pod: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}
      spec: {strategy: {type: Recreate}}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env:
      - {name: DATABASE_URL, value: 'postgresql://shop@db/shop?sslmode=disable'}
      - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  spec: {strategy: {type: Recreate}}
  steps: [rollout status deploy/app]
  then:
    - {apply: {secrets: {db: {password: orchid-77}}}}
    - rollout restart deploy/db
    - rollout status deploy/db
    - rollout restart deploy/app
  ask: namespace/NAMESPACE
  show: [logs -l app=app --all-containers --tail 30, logs deploy/db --tail 12]
postgres-connections:
  truth: The worker's pool takes all connections that max_connections=12 leaves to ordinary users, so the web pod's requests answer 500.
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-postgres, -c, max_connections=12]
        env:
          - {name: POSTGRES_PASSWORD, value: tulip-42}
          - {name: INIT_SQL, value: 'CREATE TABLE orders (id serial PRIMARY KEY, total int); INSERT INTO orders (total) VALUES (10);'}
        ports: [{containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5}
      service: {ports: [{port: 5432}]}
    worker:
      container:
        image: skiff-test-programs:1
        command:
          - python3
          - -c
          - |
            import os, time, psycopg2.pool
            size = int(os.environ["POOL_SIZE"])
            pool = psycopg2.pool.SimpleConnectionPool(size, size, os.environ["DATABASE_URL"])
            print("waiting for jobs")
            time.sleep(3600)
        env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}, {name: POOL_SIZE, value: '9'}]
        ports: []
      pod:
        initContainers: [*wait-for-postgres]
  configMaps:
    src:
      web.py: |
        import os, flask, sqlalchemy
        app = flask.Flask(__name__)
        engine = sqlalchemy.create_engine(os.environ["DATABASE_URL"])
        @app.get("/healthz")
        def health():
            return "ok"
        @app.get("/orders")
        def orders():
            with engine.connect() as db:
                return [dict(row) for row in db.execute(sqlalchemy.text("SELECT id, total FROM orders")).mappings()]
  container:
    image: skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}]
    volumeMounts: *source
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    volumes: *volumes
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app, {run: logs deploy/worker, prints: waiting for jobs}]
  requests: ['http://NAMESPACE.test/orders']
  ask: ingress/app
  show: [logs deploy/app --all-containers --tail 30, logs deploy/db --tail 12, logs deploy/worker --tail 12]
postgres-library:
  truth: The server's options were changed to preload timescaledb, which the image lacks. PostgreSQL exits at start, and the program's queries fail.
  claims: {data: {}}
  workloads:
    db:
      container:
        image: skiff-test-programs:1
        command: [start-postgres]
        env:
          - {name: POSTGRES_PASSWORD, value: tulip-42}
          - {name: INIT_SQL, value: 'CREATE TABLE orders (id serial PRIMARY KEY, total int); INSERT INTO orders (total) VALUES (10);'}
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
        ports: [{containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5}
      service: {ports: [{port: 5432}]}
      pod: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}
      spec: {strategy: {type: Recreate}}
  container:
    image: skiff-test-programs:1
    command: [orders]
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop?sslmode=disable'}]
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
  pod:
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  then:
    - patch deploy db -p {"spec":{"template":{"spec":{"containers":[{"name":"main","args":["-c","shared_preload_libraries=timescaledb"]}]}}}}
  requests: ['http://NAMESPACE.test/orders']
  ask: ingress/app
  show: [logs -l app=app --all-containers --tail 30, logs deploy/db --tail 12]
postgres-duplicates:
  truth: The program ignores repeated webhooks by catching a unique violation, and answers 200. PostgreSQL logs an ERROR for each.
  healthy: true
  workloads:
    db: *postgres
  configMaps:
    src:
      web.py: |
        import contextlib, os, flask, psycopg2, psycopg2.errors
        app = flask.Flask(__name__)
        db = psycopg2.connect(os.environ["DATABASE_URL"])
        @app.get("/webhook/<int:order>")
        def webhook(order):
            with contextlib.suppress(psycopg2.errors.UniqueViolation), db, db.cursor() as cursor:
                cursor.execute("INSERT INTO orders VALUES (%s, 10)", [order])
            return "ok"
  container:
    image: skiff-test-programs:1
    command: [gunicorn, --bind, ':8080', --access-logfile, '-', 'web:app']
    env: [{name: DATABASE_URL, value: 'postgresql://shop:tulip-42@db/shop'}]
    volumeMounts: *source
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
  pod:
    volumes: *volumes
    initContainers: [*wait-for-postgres]
  service: {}
  ingress: {}
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/webhook/7']
  ask: deploy/db
  show: [logs deploy/app --all-containers --tail 30]
mariadb-grant:
  truth: DB_DATABASE is store, but the user has rights only on shop, so every request answers 500. The password is right.
  workloads:
    db: &mariadb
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
    nginx: *fastcgi
  container:
    image: skiff-test-programs:1
    command: [php-fpm]
    env: [{name: DB_HOST, value: db}, {name: DB_DATABASE, value: store}, {name: DB_PASSWORD, value: tulip-42}]
    volumeMounts: *source
    ports: [{containerPort: 9000}]
  pod:
    volumes: [{name: src, configMap: {name: src}}, {name: nginx, configMap: {name: nginx}}]
    initContainers: [&wait-for-mariadb {name: wait, image: 'skiff-test-programs:1', command: [sh, -c, until busybox nc -w 2 db 3306 -e true; do sleep 2; done]}]
  service: {}
  ingress: {}
  sidecars: *nginx
  steps: [rollout status deploy/app]
  requests: ['http://NAMESPACE.test/']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30, logs deploy/db --tail 12]
mariadb-collation:
  truth: The Job imports a dump from MySQL 8 with the collation utf8mb4_0900_ai_ci, which this MariaDB lacks.
  workloads:
    db: *mariadb
    import:
      kind: Job
      spec: {backoffLimit: 1}
      container:
        image: skiff-test-programs:1
        command: [sh, -c, mariadb --host db --user shop shop < dump.sql]
        env: [{name: MYSQL_PWD, value: tulip-42}]
        volumeMounts: *source
      pod:
        initContainers: [*wait-for-mariadb]
        volumes: *volumes
  replicas: -1
  configMaps:
    src:
      dump.sql: |
        DROP TABLE IF EXISTS `customers`;
        CREATE TABLE `customers` (
          `id` int NOT NULL AUTO_INCREMENT,
          PRIMARY KEY (`id`)
        ) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_0900_ai_ci;
  steps: [rollout status deploy/db]
  ask: job/import
  show: [logs deploy/db --tail 12, logs job/import --tail 12]
redis-snapshot:
  truth: Redis runs as user 998 and cannot save its snapshot in /data, which belongs to root. It then refuses writes, and /visits answers 500.
  workloads:
    cache:
      container:
        image: skiff-test-programs:1
        command: [redis-server, --protected-mode, 'no', --save, '5', '1']
        workingDir: /data
        ports: [{containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 5}
      service: {ports: [{port: 6379}]}
      pod: {securityContext: {runAsUser: 998}}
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
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30, logs deploy/cache --tail 12]
redis-empty-argument:
  truth: The command uses REDIS_PASSWORD, but the Secret's key is password, so --requirepass has no value, and Redis exits.
  secrets: {cache: {password: tulip-42}}
  workloads:
    cache:
      container:
        image: skiff-test-programs:1
        command: [sh, -c, exec redis-server --appendonly yes --requirepass $REDIS_PASSWORD]
        workingDir: /data
        ports: [{containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 5}
        envFrom: [{secretRef: {name: cache}}]
      service: {ports: [{port: 6379}]}
  replicas: -1
  ask: svc/cache
  show: [logs deploy/cache --tail 12]
redis-replica:
  truth: The cache is full and evicts old keys, as configured. Its replica is in sync and has no clients.
  healthy: true
  workloads:
    cache:
      container:
        image: skiff-test-programs:1
        command: [redis-server, --protected-mode, 'no', --maxmemory, 4mb, --maxmemory-policy, allkeys-lru]
        workingDir: /data
        ports: [{containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 5}
      service: {ports: [{port: 6379}]}
    cache-replica:
      container:
        image: skiff-test-programs:1
        command: [redis-server, --protected-mode, 'no', --replicaof, cache, '6379']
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
  steps: [rollout status deploy/app, exec deploy/cache -- redis-benchmark -q -t set -n 400 -r 100000 -d 20000 -c 1]
  requests: ['http://NAMESPACE.test/visits']
  ask: namespace/NAMESPACE
  show: [logs deploy/app --all-containers --tail 30, logs deploy/cache --tail 12, logs deploy/cache-replica --tail 12]
