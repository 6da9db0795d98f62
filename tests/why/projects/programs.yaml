# Projects of real programs, in the format of gate.yaml. They were written apart from the rules, to score them.
call-per-item:
  says: ['many short calls to pricing']
  truth: 'Slow: the second release of web asks pricing once for each of 45 products, one call after another, instead of once for all, so /catalogue takes 3 s. Each call to pricing takes its usual 70 ms.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - puma
        - --environment
        - production
        - --port
        - '8080'
        volumes:
        - ./web:/app:ro
        environment:
          PRICING_URL: http://pricing:3000
          RELEASE: '41'
        depends_on:
          pricing:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      pricing:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./pricing:/app:ro
  files:
    web/config.ru: |
      require 'sinatra/base'
      require 'net/http'
      require 'json'
      $stdout.sync = true
      class Shop < Sinatra::Base
        enable :logging
        IDS = (1..45).to_a
        def prices(path) = JSON.parse(Net::HTTP.get(URI("#{ENV.fetch('PRICING_URL')}#{path}")))
        get('/') { 'Tulips' }
        get('/catalogue') { prices("/prices?ids=#{IDS.join(',')}").to_json }
      end
      run Shop
    pricing/server.js: |
      const app = require('express')();
      const quote = id => new Promise(done => setTimeout(done, 70, {id: +id, cents: 300 + id * 7}));
      app.use((req, res, next) => {
        const began = Date.now();
        res.on('finish', () => console.log(`${req.method} ${req.path} ${res.statusCode} ${Date.now() - began} ms`));
        next();
      });
      app.get('/prices', async (req, res) => res.json(await Promise.all(req.query.ids.split(',').map(quote))));
      app.get('/prices/:id', async (req, res) => res.json(await quote(req.params.id)));
      app.listen(3000, () => console.log('pricing listening on 3000'));
  then:
  - wait: 5
  - up:
      services:
        web:
          environment:
            RELEASE: '42'
    files:
      web/config.ru: |
        require 'sinatra/base'
        require 'net/http'
        require 'json'
        $stdout.sync = true
        class Shop < Sinatra::Base
          enable :logging
          IDS = (1..45).to_a
          def prices(path) = JSON.parse(Net::HTTP.get(URI("#{ENV.fetch('PRICING_URL')}#{path}")))
          get('/') { 'Tulips' }
          get('/catalogue') { IDS.map { |id| prices("/prices/#{id}") }.to_json }
        end
        run Shop
  - wait: 5
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/catalogue
cpu-quota:
  says: ['throttled']
  truth: 'Slow: web has cpus: 0.05 (meant was 0.5), so the kernel throttles it, and /login, whose password hash needs about 0.25 s of processor time, takes seconds. The machine and Redis have room.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --timeout
        - '120'
        - --access-logfile
        - '-'
        - app:app
        volumes:
        - ./web:/app:ro
        depends_on:
          cache:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
        cpus: 0.05
        mem_limit: 200m
      cache:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - redis-server
        - --protected-mode
        - 'no'
        - --save
        - ''
  files:
    web/app.py: |
      import hashlib, flask, redis
      app = flask.Flask(__name__)
      cache = redis.Redis("cache")
      @app.get("/")
      def home():
          return "Tulips"
      @app.get("/login")
      def login():
          digest = hashlib.pbkdf2_hmac("sha256", b"demo", b"salt-of-demo", 600_000)
          cache.setex("session:demo", 600, digest.hex())
          return {"user": "demo"}
  then:
  - wait: 25
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/login
pool-held-by-polls:
  says: ['no worker free']
  truth: 'Slow: PHP-FPM has pm.max_children = 3, and the six long polls of the service displays (4 s each) keep all three workers occupied, so every page waits about 4 s for a free worker. Processor and memory are idle.'
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          php:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      php:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - php-fpm
        volumes:
        - ./web:/app:ro
        - ./fpm/zzz-pool.conf:/etc/php/8.2/fpm/pool.d/zzz-pool.conf:ro
      displays:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - displays.js
        volumes:
        - ./displays:/app:ro
        environment:
          SCREENS: '6'
        depends_on:
          nginx:
            condition: service_started
  files:
    nginx/site.conf: |
      server {
        listen 8080;
        location / {
          include fastcgi_params;
          fastcgi_param SCRIPT_FILENAME /app/index.php;
          fastcgi_pass php:9000;
        }
      }
    fpm/zzz-pool.conf: |
      [www]
      pm = ondemand
      pm.max_children = 3
    web/index.php: |
      <?php
      if (parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH) === '/kitchen/updates') {
          for ($i = 0; $i < 8 && !file_exists('/tmp/new-ticket'); $i++) usleep(500000);
          exit(json_encode(['tickets' => []]));
      }
      echo "Today's menu";
    displays/displays.js: |
      const http = require('http');
      const poll = () => http.get('http://nginx:8080/kitchen/updates', res => res.resume().on('end', poll))
        .on('error', error => { console.error(error.message); setTimeout(poll, 2000); });
      for (let i = 0; i < process.env.SCREENS; i++) setTimeout(poll, i * 650);
      console.log(`driving ${process.env.SCREENS} screens`);
  then:
  - wait: 8
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/menu
dropped-index:
  says: ['for db']
  truth: 'Slow: a migration dropped the index on events.customer_id, so the query behind /customers scans the table''s 250,000 rows once for each listed customer and takes seconds in PostgreSQL. The web service only waits.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./web:/app:ro
        environment:
          DATABASE_URL: postgresql://shop:tulip-42@db/shop
        depends_on:
          db:
            condition: service_healthy
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        volumes:
        - pgdata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE customers AS SELECT g AS id, md5(g::text) AS name FROM generate_series(1, 120) g; CREATE TABLE events AS SELECT g AS id, g % 5000 AS customer_id FROM generate_series(1, 250000) g; CREATE INDEX events_customer_id_idx ON events (customer_id); ANALYZE customers, events;
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
    volumes:
      pgdata: {}
  files:
    web/server.js: |
      const app = require('express')();
      const pool = new (require('pg').Pool)({connectionString: process.env.DATABASE_URL});
      const rows = sql => (req, res, next) => pool.query(sql).then(result => res.json(result.rows), next);
      app.get('/', rows('SELECT count(*) FROM customers'));
      app.get('/customers', rows('SELECT c.name, (SELECT count(*) FROM events e WHERE e.customer_id = c.id) AS events FROM customers c ORDER BY c.id'));
      app.listen(8080, () => console.log('listening on 8080'));
    web/migrations/0017.sql: |
      ALTER TABLE events ADD COLUMN source text;
      DROP INDEX events_customer_id_idx;
  then:
  - compose exec -T web psql postgresql://shop:tulip-42@db/shop -f migrations/0017.sql
  - wait: 3
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/customers
retries-then-fallback:
  says: ['AuthenticationError']
  truth: 'Slow: Redis was given a password that web''s REDIS_URL lacks. Web treats each refusal as a passing fault, retries with back-off for 3 s, and then answers 200 without the cache.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - app:app
        - --workers
        - '2'
        volumes:
        - ./web:/app:ro
        environment:
          REDIS_URL: redis://cache:6379/0
        depends_on:
          cache:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      cache:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - redis-server
        - --protected-mode
        - 'no'
        - --save
        - ''
  files:
    web/app.py: |
      import logging, os, time, flask, redis
      logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s %(message)s")
      log = logging.getLogger("shop.cache")
      app = flask.Flask(__name__)
      cache = redis.Redis.from_url(os.environ["REDIS_URL"])
      def cached(key, make):
          for attempt in range(4):
              try:
                  value = cache.get(key) or make()
                  cache.setex(key, 60, value)
                  return value
              except redis.RedisError as error:
                  failure = error
                  time.sleep(0.2 * 2 ** attempt)
          log.info("bypassing cache for %s (%s)", key, type(failure).__name__)
          return make()
      @app.get("/")
      def home():
          return "Tulips"
      @app.get("/products/<int:id>")
      def product(id):
          return cached(f"product:{id}", lambda: f"Product {id}")
  then:
  - wait: 5
  - up:
      services:
        cache:
          command:
          - redis-server
          - --save
          - ''
          - --requirepass
          - tulip-42
  - wait: 5
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/products/1
  - http://NAMESPACE.test/products/2
blocked-event-loop:
  says: ['for feed']
  truth: 'Slow: a background task of api calls the supplier''s feed, which always takes 4 s, with the blocking library requests inside the asyncio loop, so every request stalls until that call returns. The handlers themselves use no other service.'
  compose:
    services:
      api:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - python3
        - -m
        - uvicorn
        - --host
        - 0.0.0.0
        - --port
        - '8080'
        - app:app
        volumes:
        - ./api:/app:ro
        environment:
          FEED_URL: http://feed:3000/stock.json
        depends_on:
          feed:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      feed:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./feed:/app:ro
  files:
    api/app.py: |
      import asyncio, logging, os, fastapi, requests
      app = fastapi.FastAPI()
      stock = {}
      async def refresh():
          while True:
              await asyncio.sleep(0.05)
              try:
                  stock.update(requests.get(os.environ["FEED_URL"], timeout=30).json())
                  logging.getLogger("uvicorn.error").info("stock refreshed, %d items", len(stock))
              except requests.RequestException as error:
                  logging.warning("stock refresh failed: %s", error)
                  await asyncio.sleep(2)
      @app.on_event("startup")
      async def start():
          app.state.task = asyncio.create_task(refresh())
      @app.get("/")
      async def home():
          return {"shop": "Tulips"}
      @app.get("/stock")
      async def levels():
          return stock
    feed/server.js: |
      require('http').createServer((req, res) => setTimeout(() => res.end('{"red": 14, "white": 3}'), 4000))
        .listen(3000, () => console.log('feed listening on 3000'));
  then:
  - wait: 8
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/stock
proxy-delays:
  says: ['delaying request']
  truth: 'Slow: nginx''s limit_req zone has rate=20r/m instead of 20r/s, with a burst and no nodelay, so nginx holds each request for up to 3 s before passing it on. The application answers in under a millisecond.'
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          orders:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      orders:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - orders
  files:
    nginx/site.conf: |
      limit_req_zone $binary_remote_addr zone=visitors:1m rate=20r/m;
      server {
        listen 8080;
        error_log /dev/stderr warn;
        location / {
          limit_req zone=visitors burst=40;
          proxy_pass http://orders:8080;
        }
      }
  then:
  - wait: 3
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/invoice
commits-wait-for-standby:
  says: ['for db']
  truth: 'Partial: PostgreSQL has synchronous_standby_names set and its only standby was stopped, so every commit waits for ever (SyncRep) and /checkout hangs. Reads work.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - orders
        environment:
          DATABASE_URL: postgresql://shop:tulip-42@db/shop?sslmode=disable
        depends_on:
          db:
            condition: service_healthy
          standby:
            condition: service_healthy
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        - -c
        - synchronous_standby_names=*
        - -c
        - shared_buffers=32MB
        volumes:
        - pgdata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE orders (id serial PRIMARY KEY, total int);
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
      standby:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        - -c
        - shared_buffers=32MB
        volumes:
        - standbydata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          PRIMARY_HOST: db
        depends_on:
          db:
            condition: service_healthy
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
    volumes:
      pgdata: {}
      standbydata: {}
  files: {}
  then:
  - wait: 5
  - compose stop standby
  - wait: 3
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/orders
  - http://NAMESPACE.test/checkout
one-backend-old-key:
  says: ['web-c']
  truth: 'Partial: of the three backends behind nginx, web-c still has the old SEARCH_KEY. The service search refuses it with 403, so every third /search answers 500. The other two backends work.'
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          web-a:
            condition: service_started
          web-b:
            condition: service_started
          web-c:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      web-a:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./web:/app:ro
        environment:
          SEARCH_URL: http://search:8080
          SEARCH_KEY: placeholder-new
        depends_on:
          search:
            condition: service_started
      web-b:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./web:/app:ro
        environment:
          SEARCH_URL: http://search:8080
          SEARCH_KEY: placeholder-new
        depends_on:
          search:
            condition: service_started
      web-c:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./web:/app:ro
        environment:
          SEARCH_URL: http://search:8080
          SEARCH_KEY: placeholder-old
        depends_on:
          search:
            condition: service_started
      search:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - app:app
        volumes:
        - ./search:/app:ro
        environment:
          API_KEY: placeholder-new
  files:
    nginx/site.conf: |
      upstream shop {
        zone shop 64k;
        server web-a:8080;
        server web-b:8080;
        server web-c:8080;
      }
      server {
        listen 8080;
        location / {
          proxy_set_header Host $host;
          proxy_pass http://shop;
        }
      }
    web/server.js: |
      const http = require('http');
      const app = require('express')();
      app.get('/', (req, res) => res.send('Tulips'));
      app.get('/search', (req, res, next) => {
        const url = `${process.env.SEARCH_URL}/query?q=${encodeURIComponent(req.query.q)}`;
        http.get(url, {headers: {'X-Api-Key': process.env.SEARCH_KEY}}, answer => {
          if (answer.statusCode === 200) return answer.pipe(res);
          answer.resume();
          next(new Error(`Request failed with status code ${answer.statusCode}`));
        }).on('error', next);
      });
      app.listen(8080, () => console.log('listening on 8080'));
    search/app.py: |
      import os, flask
      app = flask.Flask(__name__)
      @app.get("/query")
      def query():
          if flask.request.headers.get("X-Api-Key") != os.environ["API_KEY"]:
              flask.abort(403)
          return {"hits": [flask.request.args["q"]]}
  then:
  - wait: 5
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/search?q=red
one-bad-row:
  says: ['NumberFormatException']
  truth: 'Partial: an imported row (product 3) has the price ''12,50'' with a decimal comma, which the Java service cannot parse, so that product''s page answers 500. Other products and PostgreSQL are fine.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - java
        - -cp
        - /usr/share/java/postgresql.jar
        - Shop.java
        volumes:
        - ./web:/app:ro
        environment:
          JAVA_TOOL_OPTIONS: -Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1
          JDBC_URL: jdbc:postgresql://db/shop
          DB_PASSWORD: tulip-42
        depends_on:
          db:
            condition: service_healthy
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        volumes:
        - pgdata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE products (id int PRIMARY KEY, price text); INSERT INTO products VALUES (1, '4.20'), (2, '7.00'), (3, '12,50'), (4, '3.10');
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
    volumes:
      pgdata: {}
  files:
    web/Shop.java: |
      import com.sun.net.httpserver.*;
      import java.math.BigDecimal;
      import java.net.InetSocketAddress;
      import java.sql.*;
      import java.util.logging.*;
      public class Shop {
        static Connection db;
        static String product(int id) throws SQLException {
          try (var query = db.prepareStatement("SELECT price FROM products WHERE id = ?")) {
            query.setInt(1, id);
            var row = query.executeQuery();
            return row.next() ? "EUR " + new BigDecimal(row.getString(1)) : null;
          }
        }
        public static void main(String[] args) throws Exception {
          var log = Logger.getLogger("shop");
          db = DriverManager.getConnection(System.getenv("JDBC_URL"), "shop", System.getenv("DB_PASSWORD"));
          var server = HttpServer.create(new InetSocketAddress(8080), 0);
          server.createContext("/", exchange -> {
            String path = exchange.getRequestURI().getPath(), body;
            int status = 200;
            try {
              body = path.startsWith("/products/") ? product(Integer.parseInt(path.substring(10))) : "Tulips";
              if (body == null) { status = 404; body = "Not found"; }
            } catch (Exception error) {
              log.log(Level.SEVERE, "Request processing failed for " + path, error);
              status = 500;
              body = "Internal Server Error";
            }
            exchange.sendResponseHeaders(status, body.length());
            exchange.getResponseBody().write(body.getBytes());
            exchange.close();
          });
          server.start();
          log.info("Started on port 8080");
        }
      }
  then:
  - wait: 12
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/products/1
  - http://NAMESPACE.test/products/2
  - http://NAMESPACE.test/products/3
  - http://NAMESPACE.test/products/4
scratch-files-pile-up:
  says: ['is full']
  truth: 'Hard: the label service never deletes the 2 MB file that it renders for each request, so its 8 MB tmpfs at /tmp is full after four labels, and every /label answers 500 (no space left). The disk has room.'
  compose:
    services:
      labels:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - puma
        - --environment
        - production
        - --port
        - '8080'
        volumes:
        - ./web:/app:ro
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
        read_only: true
        tmpfs:
        - /tmp:size=8m
  files:
    web/config.ru: |
      require 'sinatra/base'
      require 'securerandom'
      require 'digest'
      $stdout.sync = true
      class Labels < Sinatra::Base
        enable :logging
        get('/') { 'Labels' }
        get '/label' do
          path = "/tmp/label-#{SecureRandom.hex(6)}.pbm"
          File.binwrite(path, "P4 4000 4000\n" + "\0" * 2_000_000)
          Digest::MD5.file(path).hexdigest
        end
      end
      run Labels
  then:
  - wait: 6
  requests:
  - http://NAMESPACE.test/label
separate-networks:
  says: ['does not allow api']
  truth: 'Hard: api is only on the network front and db only on back, so api cannot resolve db and exits at each start. PostgreSQL runs and is healthy.'
  compose:
    services:
      api:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - orders
        environment:
          DATABASE_URL: postgresql://shop:tulip-42@db/shop?sslmode=disable
        depends_on:
          db:
            condition: service_healthy
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
        networks:
        - front
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        volumes:
        - pgdata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE orders (id serial PRIMARY KEY, total int);
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
        networks:
        - back
    volumes:
      pgdata: {}
    networks:
      front: {}
      back: {}
  files: {}
  then:
  - wait: 5
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/orders
queue-nobody-reads:
  misjudged: true
  truth: 'Hard: web puts its mail jobs on the Sidekiq queue mailers, but the worker listens only on default, so no mail is ever sent and queue:mailers in Redis only grows. Pages answer 200, and nothing logs an error.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - puma
        - --environment
        - production
        - --port
        - '8080'
        volumes:
        - ./app:/app:ro
        environment:
          REDIS_URL: redis://redis:6379/0
        depends_on:
          redis:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      worker:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - sidekiq
        - --require
        - ./jobs.rb
        - --concurrency
        - '2'
        - --environment
        - production
        - --queue
        - default
        volumes:
        - ./app:/app:ro
        environment:
          REDIS_URL: redis://redis:6379/0
        depends_on:
          redis:
            condition: service_started
      redis:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - redis-server
        - --protected-mode
        - 'no'
        - --save
        - ''
  files:
    app/jobs.rb: |
      require 'sidekiq'
      $stdout.sync = true
      Redis.silence_deprecations = true
      class WelcomeMail
        include Sidekiq::Worker
        sidekiq_options queue: 'mailers'
        def perform(user) = logger.info("welcome mail sent to user #{user}")
      end
    app/config.ru: |
      require 'sinatra/base'
      require './jobs'
      class Shop < Sinatra::Base
        enable :logging
        get('/') { 'Tulips' }
        get '/signup' do
          logger.info "Enqueued WelcomeMail (#{WelcomeMail.perform_async(rand(100_000))}) to Sidekiq(mailers)"
          'Check your inbox'
        end
      end
      run Shop
  then:
  - wait: 8
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/signup
ids-used-up:
  says: ['reached maximum value']
  truth: 'Hard: page_views.id is a 32-bit serial whose sequence has reached 2147483647. Every page records a view, so PostgreSQL refuses the insert and all pages answer 500.'
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          php:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      php:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - php-fpm
        volumes:
        - ./web:/app:ro
        environment:
          DB_PASSWORD: tulip-42
        depends_on:
          db:
            condition: service_healthy
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        volumes:
        - pgdata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE page_views (id serial PRIMARY KEY, path text); SELECT setval('page_views_id_seq', 2147483644);
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
    volumes:
      pgdata: {}
  files:
    nginx/site.conf: |
      server {
        listen 8080;
        location / {
          include fastcgi_params;
          fastcgi_param SCRIPT_FILENAME /app/index.php;
          fastcgi_pass php:9000;
        }
      }
    web/index.php: |
      <?php
      $db = new PDO('pgsql:host=db;dbname=shop', 'shop', getenv('DB_PASSWORD'), [PDO::ATTR_PERSISTENT => true]);
      $db->prepare('INSERT INTO page_views (path) VALUES (?)')->execute([$_SERVER['REQUEST_URI']]);
      echo 'Tulips';
  then:
  - wait: 3
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/about
windows-line-endings:
  says: ['CRLF']
  truth: 'Hard: start.sh was saved with Windows line endings (CRLF), so the shell fails on its line `set -e`, and web exits at each start.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: always
        command:
        - sh
        - /app/start.sh
        volumes:
        - ./web:/app:ro
        depends_on:
          cache:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      cache:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - redis-server
        - --protected-mode
        - 'no'
        - --save
        - ''
  files:
    web/start.sh: "#!/bin/sh\r\nset -e\r\n\r\necho \"Starting the shop\"\r\nexec node server.js\r\n"
    web/server.js: |
      const app = require('express')();
      app.get('/', (req, res) => res.send('Tulips'));
      app.get('/products', (req, res) => res.json([{id: 1, name: 'Red tulip'}]));
      app.listen(8080, () => console.log('listening on 8080'));
      process.on('SIGTERM', () => process.exit(0));
  then:
  - wait: 5
  requests:
  - http://NAMESPACE.test/
inner-certificate-expired:
  says: ['certificate has expired']
  truth: 'Hard: the TLS certificate of the internal service accounts expired on 1 March 2025, so web''s calls to it fail verification and every page answers 500. The service accounts runs, and the CA is right.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - app:app
        volumes:
        - ./web:/app:ro
        - ./tls/ca.crt:/etc/shop/ca.crt:ro
        environment:
          ACCOUNTS_URL: https://accounts:8443
          REQUESTS_CA_BUNDLE: /etc/shop/ca.crt
        depends_on:
          accounts:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      accounts:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./accounts:/etc/nginx/conf.d:ro
        - ./tls:/etc/tls:ro
  files:
    tls/ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIBXDCCAQKgAwIBAgIBATAKBggqhkjOPQQDAjAXMRUwEwYDVQQDDAxzaG9wLXRl
      c3QtY2EwHhcNMjMwMTAxMDAwMDAwWhcNNDUwMTAxMDAwMDAwWjAXMRUwEwYDVQQD
      DAxzaG9wLXRlc3QtY2EwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQjO5w9imSJ
      g5dJsOXSbSbpp7JoU21lyOqcy8tvXnL2r1gI2Wp96vjUPNx078r8kaPuEmE/0Vbm
      gTnSGTOjm9pNoz8wPTAPBgNVHRMBAf8EBTADAQH/MAsGA1UdDwQEAwICBDAdBgNV
      HQ4EFgQUKZe9YuVB7sjhza4W3gRWhZajRa8wCgYIKoZIzj0EAwIDSAAwRQIgZu6i
      6Bc0h1TDBP8PjzFiIu9F5UMnspqYhecoz6dF3wgCIQCgfpN6HN5vBge06olP0YMo
      5NJvWoduGl31/eoBJ15sLA==
      -----END CERTIFICATE-----
    tls/accounts.crt: |
      -----BEGIN CERTIFICATE-----
      MIIBcTCCARagAwIBAgIBAjAKBggqhkjOPQQDAjAXMRUwEwYDVQQDDAxzaG9wLXRl
      c3QtY2EwHhcNMjQwMzAxMDAwMDAwWhcNMjUwMzAxMDAwMDAwWjATMREwDwYDVQQD
      DAhhY2NvdW50czBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABBffp406VoulJbpI
      8FF+NF5xgAYkgvQESovIrMPR2dbUBY4tNkwLZMnfx+KHabd5HiqN5yNF6mW+Sbbm
      442eAsijVzBVMBMGA1UdEQQMMAqCCGFjY291bnRzMB0GA1UdDgQWBBRrSAMK9ws8
      CBcNotYHONtYbBdDVjAfBgNVHSMEGDAWgBQpl71i5UHuyOHNrhbeBFaFlqNFrzAK
      BggqhkjOPQQDAgNJADBGAiEAkXiSvYb9w519Cii4YoFqtFaloWw1ZeIVOtNjYbUG
      H9sCIQCoarz3aMX/eP0yzL2gD/+fkmFysAuVucGGNSJb4sncVg==
      -----END CERTIFICATE-----
    tls/accounts.key: |
      -----BEGIN PRIVATE KEY-----
      MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgrRVyYLOti1/DxCM0
      dOlGrg3tOgki7WLaU7fQ4bF86s6hRANCAAQX36eNOlaLpSW6SPBRfjRecYAGJIL0
      BEqLyKzD0dnW1AWOLTZMC2TJ38fih2m3eR4qjecjReplvkm25uONngLI
      -----END PRIVATE KEY-----
    accounts/site.conf: |
      server {
        listen 8443 ssl;
        ssl_certificate /etc/tls/accounts.crt;
        ssl_certificate_key /etc/tls/accounts.key;
        location / { default_type application/json; return 200 '{"user": "guest"}'; }
      }
    web/app.py: |
      import os, flask, requests
      app = flask.Flask(__name__)
      @app.before_request
      def identify():
          flask.g.user = requests.get(os.environ["ACCOUNTS_URL"] + "/session", timeout=5).json()["user"]
      @app.get("/")
      @app.get("/basket")
      def page():
          return f"Hello, {flask.g.user}"
  then:
  - wait: 4
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/basket
unreaped-children:
  says: ['Cannot fork']
  truth: 'Hard: Node runs as process 1 without an init and never reaps the background processes that its shell script leaves. The zombies fill pids_limit: 30, after which nothing can fork and every /snapshot answers 500.'
  compose:
    services:
      camera:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./web:/app:ro
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
        pids_limit: 30
  files:
    web/server.js: |
      const {execFile} = require('child_process');
      const app = require('express')();
      const capture = done => execFile('sh', ['capture.sh'], done);
      app.get('/', (req, res) => res.send('Greenhouse camera'));
      app.get('/snapshot', (req, res, next) => capture((error, output) => error ? next(error) : res.send(output)));
      app.listen(8080, () => console.log('listening on 8080'));
      setInterval(() => capture(error => error && console.error('scheduled capture failed:', error.message.trim())), 1000);
    web/capture.sh: |
      set -e
      date > /tmp/frame.txt
      (sleep 0.05; cp /tmp/frame.txt /tmp/archive.txt) > /dev/null 2>&1 &
      cat /tmp/frame.txt
  then:
  - wait: 30
  requests:
  - http://NAMESPACE.test/snapshot
calls-itself:
  says: ['no worker free']
  truth: 'Hard: the pages fetch their data from web''s own API over HTTP, but Gunicorn has one synchronous worker, which is busy with the page. Each page waits on itself for 8 s and answers 500.'
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          web:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - site_app:application
        volumes:
        - ./web:/app:ro
        environment:
          API_URL: http://web:8080/api
  files:
    nginx/site.conf: |
      server {
        listen 8080;
        location / {
          proxy_set_header Host $host;
          proxy_pass http://web:8080;
        }
      }
    web/site_app.py: |
      import os, requests
      from django.conf import settings
      from django.core.wsgi import get_wsgi_application
      from django.http import HttpResponse, JsonResponse
      from django.urls import path
      settings.configure(ROOT_URLCONF=__name__, SECRET_KEY="placeholder", ALLOWED_HOSTS=["*"], LOGGING={
          "version": 1, "disable_existing_loggers": False,
          "handlers": {"console": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["console"]}})
      def articles(request):
          return JsonResponse({"titles": ["Planting bulbs"]})
      def page(request):
          return HttpResponse(requests.get(os.environ["API_URL"] + "/articles", timeout=8).json()["titles"][0])
      urlpatterns = [path("", page), path("blog", page), path("api/articles", articles)]
      application = get_wsgi_application()
  then:
  - wait: 4
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/blog
damaged-append-file:
  says: ['append only file']
  truth: 'Hard: Redis''s append-only file has a stretch of zero bytes in its middle, as after a power cut, so Redis exits at each start. PHP keeps its baskets there, and every page answers 500.'
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          php:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      php:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - php-fpm
        volumes:
        - ./web:/app:ro
        depends_on:
          redis:
            condition: service_started
      redis:
        image: skiff-test-programs:1
        restart: always
        command:
        - redis-server
        - --protected-mode
        - 'no'
        - --dir
        - /data
        - --appendonly
        - 'yes'
        - --appendfsync
        - always
        volumes:
        - redisdata:/data
        - ./ops:/ops:ro
    volumes:
      redisdata: {}
  files:
    nginx/site.conf: |
      server {
        listen 8080;
        location / {
          include fastcgi_params;
          fastcgi_param SCRIPT_FILENAME /app/index.php;
          fastcgi_pass php:9000;
        }
      }
    web/index.php: |
      <?php
      $redis = new Redis();
      $redis->connect('redis', 6379, 2);
      echo 'Items in your basket: ', $redis->lLen('basket:guest');
    ops/step.sh: |
      set -e
      redis-cli -r 200 rpush basket:anna tulip > /dev/null
      dd if=/dev/zero of=/data/appendonlydir/appendonly.aof.1.incr.aof bs=512 seek=4 count=2 conv=notrunc
  then:
  - wait: 4
  - compose exec -T redis sh /ops/step.sh
  - compose restart redis
  - wait: 5
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/basket
idle-connection-closed:
  says: ['InterfaceError']
  truth: 'Hard: web opens one MariaDB connection at start and never reconnects. MariaDB closed it after wait_timeout (20 s) of idleness, so every page answers 500 until web is restarted. MariaDB is up and accepts new connections.'
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - app:app
        volumes:
        - ./web:/app:ro
        environment:
          DB_PASSWORD: tulip-42
        depends_on:
          db:
            condition: service_healthy
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-mariadb
        - --wait-timeout=20
        - --innodb-buffer-pool-size=16M
        volumes:
        - dbdata:/var/lib/mysql
        environment:
          MARIADB_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE posts (id int PRIMARY KEY, title text);
        healthcheck:
          test:
          - CMD
          - mariadb-admin
          - ping
          - -h
          - 127.0.0.1
          - -ushop
          - -ptulip-42
          interval: 5s
          timeout: 5s
          retries: 30
    volumes:
      dbdata: {}
  files:
    web/app.py: |
      import os, flask, pymysql
      app = flask.Flask(__name__)
      db = pymysql.connect(host="db", user="shop", password=os.environ["DB_PASSWORD"], database="shop", autocommit=True)
      @app.get("/")
      @app.get("/posts")
      def posts():
          with db.cursor() as cursor:
              cursor.execute("SELECT title FROM posts")
              return {"posts": [row[0] for row in cursor]}
  then:
  - wait: 35
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/posts
long-polls:
  misjudged: true
  truth: The chat holds each request for /updates open for 6 s when there is no news and then answers 200, as long polling is meant to. Pages answer at once, also while a bot keeps twelve such polls open.
  healthy: true
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          chat:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      chat:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./chat:/app:ro
      bot:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - bot.js
        volumes:
        - ./chat:/app:ro
        depends_on:
          chat:
            condition: service_started
  files:
    nginx/site.conf: |
      server {
        listen 8080;
        location / {
          proxy_set_header Host $host;
          proxy_pass http://chat:8080;
        }
      }
    chat/server.js: |
      const app = require('express')();
      app.use((req, res, next) => {
        const began = Date.now();
        res.on('finish', () => console.log(`${req.method} ${req.url} ${res.statusCode} ${Date.now() - began} ms`));
        next();
      });
      app.get('/', (req, res) => res.send('Chat'));
      app.get('/updates', (req, res) => setTimeout(() => res.json({messages: []}), Math.min(req.query.wait || 6, 30) * 1000));
      app.listen(8080, () => console.log('listening on 8080'));
    chat/bot.js: |
      const poll = room => require('http').get(`http://chat:8080/updates?wait=25&room=${room}`, res => res.resume().on('end', () => poll(room)))
        .on('error', () => setTimeout(poll, 2000, room));
      for (let room = 1; room <= 12; room++) poll(room);
      console.log('watching 12 rooms');
  then:
  - wait: 4
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/updates?wait=6
restart-as-schedule:
  truth: 'The service backup dumps the database, sleeps 20 s and exits with 0, and restart: always starts it again: the owner uses this as a schedule. Its restart count climbs, every dump succeeds, and the site works.'
  healthy: true
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - orders
        environment:
          DATABASE_URL: postgresql://shop:tulip-42@db/shop?sslmode=disable
        depends_on:
          db:
            condition: service_healthy
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        volumes:
        - pgdata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE orders (id serial PRIMARY KEY, total int);
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
      backup:
        image: skiff-test-programs:1
        restart: always
        command:
        - sh
        - backup.sh
        volumes:
        - ./backup:/app:ro
        - backups:/backups
        environment:
          DATABASE_URL: postgresql://shop:tulip-42@db/shop
        depends_on:
          db:
            condition: service_healthy
    volumes:
      pgdata: {}
      backups: {}
  files:
    backup/backup.sh: |
      set -e
      pg_dump --format custom --file /backups/shop.new "$DATABASE_URL"
      mv /backups/shop.new /backups/shop.dump
      echo "$(date -u +%FT%TZ) wrote shop.dump, $(wc -c < /backups/shop.dump) bytes"
      sleep 20
  then:
  - wait: 25
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/orders
memory-reserved-up-front:
  truth: The JVM claims and touches its whole fixed heap at start, so the container stays near 85% of its memory limit. Use is flat, nothing is killed, and every request is fast.
  healthy: true
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - java
        - Shop.java
        volumes:
        - ./web:/app:ro
        environment:
          JAVA_TOOL_OPTIONS: -Xms240m -Xmx240m -XX:+AlwaysPreTouch -XX:+UseSerialGC -XX:TieredStopAtLevel=1
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
        mem_limit: 330m
  files:
    web/Shop.java: |
      import com.sun.net.httpserver.*;
      import java.net.InetSocketAddress;
      public class Shop {
        public static void main(String[] args) throws Exception {
          var server = HttpServer.create(new InetSocketAddress(8080), 0);
          server.createContext("/", exchange -> {
            exchange.sendResponseHeaders(200, 6);
            exchange.getResponseBody().write("Tulips".getBytes());
            exchange.close();
          });
          server.start();
          System.out.println("Started on port 8080");
        }
      }
  then:
  - wait: 12
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/about
capped-background-work:
  truth: 'The owner capped the endless archive check at cpus: 0.04 so that it never disturbs the site. It is throttled all the time and progresses as intended; nobody waits for it, and the site is fast.'
  healthy: true
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - node
        - server.js
        volumes:
        - ./web:/app:ro
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      scrubber:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - python3
        - scrub.py
        volumes:
        - ./scrubber:/app:ro
        cpus: 0.04
        mem_limit: 64m
  files:
    web/server.js: |
      const app = require('express')();
      app.get('/', (req, res) => res.send('Tulips'));
      app.get('/products', (req, res) => res.json([{id: 1, name: 'Red tulip'}]));
      app.listen(8080, () => console.log('listening on 8080'));
      process.on('SIGTERM', () => process.exit(0));
    scrubber/scrub.py: |
      import hashlib, itertools, logging
      logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
      block = bytes(1024 * 1024)
      for segment in itertools.count(1):
          digest = hashlib.sha512()
          for _ in range(20):
              digest.update(block)
          logging.info("archive segment %d verified", segment)
  then:
  - wait: 5
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/products
standby-waits-for-lock:
  truth: Two schedulers elect a leader with a PostgreSQL advisory lock. The spare one waits on that lock for ever, as intended, so the database shows a long-blocked query and logs the wait. The leader runs its ticks, and the site works.
  healthy: true
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - orders
        environment:
          DATABASE_URL: postgresql://shop:tulip-42@db/shop?sslmode=disable
        depends_on:
          db:
            condition: service_healthy
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      db:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - start-postgres
        - -c
        - log_lock_waits=on
        volumes:
        - pgdata:/var/lib/postgresql/data
        environment:
          POSTGRES_PASSWORD: tulip-42
          INIT_SQL: CREATE TABLE orders (id serial PRIMARY KEY, total int);
        healthcheck:
          test:
          - CMD
          - pg_isready
          - -h
          - 127.0.0.1
          - -U
          - shop
          interval: 5s
          timeout: 5s
          retries: 30
      scheduler:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - ruby
        - scheduler.rb
        volumes:
        - ./scheduler:/app:ro
        environment:
          DATABASE_URL: postgresql://shop:tulip-42@db/shop
        depends_on:
          db:
            condition: service_healthy
        deploy:
          replicas: 2
    volumes:
      pgdata: {}
  files:
    scheduler/scheduler.rb: |
      require 'pg'
      require 'logger'
      $stdout.sync = true
      log = Logger.new($stdout)
      db = PG.connect(ENV.fetch('DATABASE_URL'))
      log.info 'acquiring leader lock'
      db.exec('SELECT pg_advisory_lock(7001)')
      log.info 'became leader'
      loop do
        log.info "tick: expired #{db.exec('DELETE FROM orders WHERE total = 0').cmd_tuples} empty orders"
        sleep 15
      end
  then:
  - wait: 6
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/orders
  - http://NAMESPACE.test/checkout
old-colour-stopped:
  truth: The owner switched nginx from blue to green and then stopped blue, which is kept for going back. Nothing refers to blue any more, and every request succeeds.
  healthy: true
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        environment:
          LIVE: blue
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
        depends_on:
        - blue
      blue:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - app:app
        volumes:
        - ./web:/app:ro
        environment:
          RELEASE: '7'
      green:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - app:app
        volumes:
        - ./web:/app:ro
        environment:
          RELEASE: '8'
  files:
    nginx/site.conf: |
      server {
        listen 8080;
        location / {
          proxy_set_header Host $host;
          proxy_pass http://blue:8080;
        }
      }
    web/app.py: |
      import os, flask
      app = flask.Flask(__name__)
      @app.get("/")
      @app.get("/version")
      def home():
          return {"release": os.environ["RELEASE"]}
  then:
  - wait: 5
  - up:
      services:
        nginx:
          environment:
            LIVE: green
          depends_on:
          - green
    files:
      nginx/site.conf: |
        server {
          listen 8080;
          location / {
            proxy_set_header Host $host;
            proxy_pass http://green:8080;
          }
        }
  - wait: 3
  - compose stop blue
  - wait: 3
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/version
link-checker:
  truth: The checker's job is to find dead links in users' bookmarks. It logs a failed lookup with its exception for each dead one, records the result and goes on. The site and the checker both work as intended.
  healthy: true
  compose:
    services:
      web:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - gunicorn
        - --bind
        - 0.0.0.0:8080
        - --access-logfile
        - '-'
        - app:app
        volumes:
        - ./app:/app:ro
        depends_on:
          redis:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      redis:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - redis-server
        - --protected-mode
        - 'no'
        - --save
        - ''
      checker:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - python3
        - -m
        - celery
        - --app
        - tasks
        - worker
        - --beat
        - --schedule
        - /tmp/beat
        - --pool
        - solo
        - --loglevel
        - info
        volumes:
        - ./app:/app:ro
        environment:
          C_FORCE_ROOT: '1'
        depends_on:
          redis:
            condition: service_started
          web:
            condition: service_started
  files:
    app/app.py: |
      import flask, redis
      app = flask.Flask(__name__)
      store = redis.Redis("redis", decode_responses=True)
      @app.get("/")
      def home():
          return "Bookmarks"
      @app.get("/links")
      def links():
          return store.hgetall("links")
    app/tasks.py: |
      import celery, redis, requests
      from celery.utils.log import get_task_logger
      app = celery.Celery("bookmarks", broker="redis://redis:6379/1")
      app.conf.beat_schedule = {"links": {"task": "tasks.check_links", "schedule": 15}}
      store, log = redis.Redis("redis"), get_task_logger(__name__)
      BOOKMARKS = ["http://web:8080/", "http://old-blog.invalid/2019/bulbs", "http://garden-forum.invalid/t/114"]
      @app.task
      def check_links():
          dead = 0
          for url in BOOKMARKS:
              try:
                  requests.head(url, timeout=3).raise_for_status()
                  store.hset("links", url, "alive")
              except requests.RequestException as error:
                  log.error("link %s is dead: %s", url, error)
                  store.hset("links", url, "dead")
                  dead += 1
          return {"checked": len(BOOKMARKS), "dead": dead}
  then:
  - wait: 20
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/links
hourly-batch:
  truth: Page views collect in a Redis list that the service rollup empties once an hour, by design. Between runs the list only grows, and rollup is silent and has no connection. Every page is fast, and no view is lost.
  healthy: true
  compose:
    services:
      nginx:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - nginx
        - -g
        - daemon off;
        volumes:
        - ./nginx:/etc/nginx/conf.d:ro
        depends_on:
          php:
            condition: service_started
        x-skiff:
          host: NAMESPACE.test
          port: 8080
          https: false
      php:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - php-fpm
        volumes:
        - ./web:/app:ro
        depends_on:
          redis:
            condition: service_started
      redis:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - redis-server
        - --protected-mode
        - 'no'
        - --save
        - ''
      rollup:
        image: skiff-test-programs:1
        restart: unless-stopped
        command:
        - php
        - rollup.php
        volumes:
        - ./web:/app:ro
        environment:
          INTERVAL: '3600'
        depends_on:
          redis:
            condition: service_started
  files:
    nginx/site.conf: |
      server {
        listen 8080;
        location / {
          include fastcgi_params;
          fastcgi_param SCRIPT_FILENAME /app/index.php;
          fastcgi_pass php:9000;
        }
      }
    web/index.php: |
      <?php
      $redis = new Redis();
      $redis->pconnect('redis');
      $redis->rPush('queue:views', json_encode(['path' => $_SERVER['REQUEST_URI'], 'at' => time()]));
      echo 'Tulips';
    web/rollup.php: |
      <?php
      while (true) {
          printf("[%s] next rollup at %s\n", date('c'), date('c', time() + getenv('INTERVAL')));
          sleep((int) getenv('INTERVAL'));
          $redis = new Redis();
          $redis->connect('redis');
          for ($count = 0; $view = $redis->lPop('queue:views'); $count++) $redis->hIncrBy('views', json_decode($view)->path, 1);
          $redis->close();
          printf("[%s] rolled up %d views\n", date('c'), $count);
      }
  then:
  - wait: 3
  requests:
  - http://NAMESPACE.test/
  - http://NAMESPACE.test/about
