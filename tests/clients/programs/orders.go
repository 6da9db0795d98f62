// A small web service for the cases of `skiff why`. It reads its settings from variables and logs in logfmt.
package main

import (
	"database/sql"
	"encoding/json"
	"flag"
	"fmt"
	"html/template"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/gomodule/redigo/redis"
	_ "github.com/lib/pq"
)

type config struct {
	Shop  string
	Rates *struct{ Tax float64 }
}

type server struct {
	config config
	db     *sql.DB
	client http.Client
}

func logf(level, message string, pairs ...any) {
	line := fmt.Sprintf("time=%s level=%s msg=%q", time.Now().UTC().Format(time.RFC3339), level, message)
	for i := 0; i < len(pairs); i += 2 {
		value := fmt.Sprint(pairs[i+1])
		if strings.ContainsAny(value, ` "=`) {
			value = fmt.Sprintf("%q", value)
		}
		line += fmt.Sprintf(" %s=%s", pairs[i], value)
	}
	fmt.Println(line)
}

func check(message string, err error) {
	if err != nil {
		logf("fatal", message, "err", err)
		os.Exit(1)
	}
}

func env(name, fallback string) string {
	if value, found := os.LookupEnv(name); found {
		return value
	}
	return fallback
}

func handle(path string, handler func() (any, error)) {
	http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		began, status := time.Now(), http.StatusOK
		if r.URL.Path != path {
			status = http.StatusNotFound
			http.NotFound(w, r)
		} else if body, err := handler(); err != nil {
			status = http.StatusInternalServerError
			logf("error", "request failed", "path", path, "err", err)
			http.Error(w, "internal error", status)
		} else {
			json.NewEncoder(w).Encode(body)
		}
		logf("info", "request", "method", r.Method, "path", r.URL.Path, "status", status, "took", time.Since(began))
	})
}

func (s *server) orders() (any, error) {
	var count int
	err := s.db.QueryRow("SELECT count(*) FROM orders").Scan(&count)
	return count, err
}

func (s *server) checkout() (any, error) {
	_, err := s.db.Exec("INSERT INTO orders (total) VALUES (10)")
	return "ok", err
}

func (s *server) price() (any, error) {
	return 10 * (1 + s.config.Rates.Tax), nil
}

func (s *server) visits() (any, error) {
	cache, err := redis.DialURL(env("REDIS_URL", "redis://localhost:6379"))
	if err != nil {
		return nil, err
	}
	defer cache.Close()
	return redis.Int(cache.Do("INCR", "visits"))
}

func (s *server) stock() (any, error) {
	response, err := s.client.Get(os.Getenv("STOCK_URL"))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("stock service: unexpected status %s", response.Status)
	}
	return "in stock", nil
}

func (s *server) invoice() (any, error) {
	return "ok", os.WriteFile(filepath.Join(env("DATA_DIR", "/data"), "invoice.txt"), []byte("paid"), 0o600)
}

func main() {
	listen := flag.String("listen", ":8080", "address to listen on")
	file := flag.String("config", "", "JSON file with the settings of the shop")
	migrate := flag.String("migrate", "", "apply this SQL file and exit")
	flag.Parse()
	var s server
	var err error
	logf("info", "starting", "version", "1.4.2")
	if os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") == "" {
		logf("warn", "tracing is disabled", "err", "OTEL_EXPORTER_OTLP_ENDPOINT is not set")
	}
	s.client.Timeout, err = time.ParseDuration(env("HTTP_TIMEOUT", "2s"))
	check("cannot load settings", err)
	if *file != "" {
		content, err := os.ReadFile(*file)
		check("cannot load settings", err)
		check("cannot load settings", json.Unmarshal(content, &s.config))
	}
	if pattern := os.Getenv("TEMPLATES"); pattern != "" {
		template.Must(template.ParseGlob(pattern))
	}
	if url := os.Getenv("DATABASE_URL"); url != "" {
		s.db, err = sql.Open(env("DATABASE_DRIVER", "postgres"), url)
		check("cannot open database", err)
		check("cannot reach database", s.db.Ping())
	}
	if *migrate != "" {
		content, err := os.ReadFile(*migrate)
		check("migration failed", err)
		_, err = s.db.Exec(string(content))
		check("migration failed", err)
		logf("info", "migration applied", "file", *migrate)
		return
	}
	handle("/", func() (any, error) { return s.config.Shop, nil })
	handle("/orders", s.orders)
	handle("/checkout", s.checkout)
	handle("/price", s.price)
	handle("/visits", s.visits)
	handle("/stock", s.stock)
	handle("/invoice", s.invoice)
	http.HandleFunc("/healthz", func(http.ResponseWriter, *http.Request) {})
	logf("info", "listening", "addr", *listen)
	log.Fatal(http.ListenAndServe(*listen, nil))
}
