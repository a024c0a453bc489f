// The service that the tests run, like service.py: `service push|pull`.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/mattn/go-sqlite3"

	"messagehub"
)

func main() {
	hub := must(messagehub.NewClient(messagehub.Config{Service: os.Getenv("SERVICE"), Token: token}))
	db := openDatabase()
	database := must(messagehub.NewDatabase(context.Background(), db))
	receiver := must(messagehub.NewReceiver(messagehub.ReceiverConfig{
		Secrets:        strings.Fields(os.Getenv("SECRETS")),
		HandlerTimeout: secondsIn("TIMEOUT"),
		Database:       database,
		Middleware:     delayAck,
	}))

	addHandlers(receiver)
	addDatabaseHandlers(receiver)
	addForwarders(receiver, hub, db)
	addScripts(receiver, hub)

	if os.Args[1] == "push" {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		fmt.Println("port", listener.Addr().(*net.TCPAddr).Port)
		log.Fatal(http.Serve(listener, receiver))
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config := messagehub.ConsumerConfig{Concurrency: 3, Lease: secondsIn("LEASE"), ShutdownTimeout: 6 * time.Second}
	if err := hub.Consume(ctx, receiver, config); err != nil {
		log.Fatal(err)
	}
}

func openDatabase() *sql.DB {
	if url := os.Getenv("POSTGRES"); url != "" {
		return must(sql.Open("pgx", url))
	}
	return must(sql.Open("sqlite3", "service.db?_busy_timeout=30000"))
}

var announce = sync.OnceFunc(func() { fmt.Println("calling the hub") })

func token(context.Context) (string, error) {
	announce()
	switch {
	case exists("token-fails"):
		fmt.Println("token failed")
		return "", errors.New("no token")
	case exists("token-expired"):
		return "expired", nil
	}
	return os.Getenv("MESSAGE_HUB_TOKEN"), nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func secondsIn(variable string) time.Duration {
	return must(time.ParseDuration(cmp.Or(os.Getenv(variable), "0") + "s"))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
