// Tests of HandleOnce and the outbox with real drivers. test_go.py runs them, and names a hub and PostgreSQL.
package database

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"
	_ "github.com/mattn/go-sqlite3"

	"messagehub"
)

const (
	sagaID = "00000000-0025-8815-92e1-0d3c4fef07c8"
	// Only a test that fails waits this long.
	patience = 2 * time.Minute
)

var signingKey = []byte("a signing key of 25 bytes")

type message = messagehub.Message[any]

// A service has an empty database with the table effects, and a receiver without handlers.
type service struct {
	*testing.T
	driver, source string
	schema         string // empty for SQLite

	db       *sql.DB
	database *messagehub.Database
	receiver *messagehub.Receiver
}

func withEachDriver(t *testing.T, test func(*service)) {
	withDrivers(t, []string{"sqlite3", "postgres", "pgx"}, test)
}

func withDrivers(t *testing.T, drivers []string, test func(*service)) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) { test(newService(t, driver)) })
	}
}

func newService(t *testing.T, driver string) *service {
	s := &service{T: t, driver: driver, source: t.TempDir() + "/service.db?_busy_timeout=120000"}
	if driver != "sqlite3" {
		s.schema = uniqueName()
		s.source = fmt.Sprintf("%s?sslmode=disable&search_path=%s&application_name=%[2]s", os.Getenv("POSTGRES"), s.schema)
	}

	s.db = s.open(s.source)
	if s.schema != "" {
		s.exec("CREATE SCHEMA " + s.schema)
	}
	s.exec("CREATE TABLE effects (name TEXT)")

	var err error
	s.database, err = messagehub.NewDatabase(t.Context(), s.db)
	s.check(err)
	s.restart()
	return s
}

func uniqueName() string { return "s" + strings.ToLower(rand.Text()) }

func (s *service) open(source string) *sql.DB {
	db, err := sql.Open(s.driver, source)
	s.check(err)
	s.Cleanup(func() { s.check(db.Close()) })
	return db
}

// restart replaces the receiver, as another release would.
func (s *service) restart() {
	var err error
	s.receiver, err = messagehub.NewReceiver(messagehub.ReceiverConfig{
		Secrets:  []string{base64.StdEncoding.EncodeToString(signingKey)},
		Database: s.database,
	})
	s.check(err)
}

func (s *service) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *service) exec(statement string, arguments ...any) {
	s.Helper()
	_, err := s.db.Exec(statement, arguments...)
	s.check(err)
}

func (s *service) column(query string) []string {
	s.Helper()
	rows, err := s.db.Query(query)
	s.check(err)
	defer rows.Close()

	var values []string
	for rows.Next() {
		var value string
		s.check(rows.Scan(&value))
		values = append(values, value)
	}
	s.check(rows.Err())
	return values
}

const (
	effects = "SELECT name FROM effects ORDER BY name"
	states  = "SELECT state FROM hub_saga_step WHERE step <> 'pay:signal'"
	outbox  = "SELECT message FROM hub_outgoing ORDER BY id"
)

func (s *service) want(query string, want ...string) {
	s.Helper()
	if got := s.column(query); !slices.Equal(got, want) {
		s.Fatalf("%s: got %q, want %q", query, got, want)
	}
}

func (s *service) transaction(work func(*sql.Tx) error) error {
	tx, err := s.db.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()

	if err := work(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func (s *service) until(condition func() bool) {
	s.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Fatal("timed out")
		}
	}
}

func addEffect(tx *sql.Tx, name string) error {
	_, err := tx.Exec("INSERT INTO effects VALUES ($1)", name)
	return err
}

func adding(name string) func(context.Context, message, *sql.Tx) error {
	return func(_ context.Context, _ message, tx *sql.Tx) error { return addEffect(tx, name) }
}

// step is a message for the step "pay", which waits. Each has a new id, as after an operator's retry.
func step(phase string) message {
	saga := &messagehub.SagaStep{ID: sagaID, Step: "pay", Phase: phase, Waits: true}
	return message{Envelope: messagehub.Envelope{ID: rand.Text(), Type: phase, Saga: saga}}
}

func action() message       { return step("action") }
func compensation() message { return step("compensation") }

func plain(messageType string) message {
	return message{Envelope: messagehub.Envelope{ID: rand.Text(), Type: messageType}}
}

// deliver pushes a message, and returns the status and the body of the response.
func (s *service) deliver(message message) string {
	body, err := json.Marshal(message)
	if err != nil {
		return err.Error()
	}

	now := fmt.Sprint(time.Now().Unix())
	mac := hmac.New(sha256.New, signingKey)
	fmt.Fprintf(mac, "%s.%s.%s", message.ID, now, body)

	request := httptest.NewRequest("POST", "/messages", strings.NewReader(string(body)))
	request.Header.Set("Webhook-Id", message.ID)
	request.Header.Set("Webhook-Timestamp", now)
	request.Header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))

	response := httptest.NewRecorder()
	s.receiver.ServeHTTP(response, request)
	return fmt.Sprint(response.Code, " ", response.Body)
}

func (s *service) wantResponse(message message, start string) {
	s.Helper()
	if got := s.deliver(message); !strings.HasPrefix(got, start) {
		s.Fatalf("%s: got %.200q, want %q", message.Type, got, start)
	}
}

func (s *service) newClient() (*messagehub.Client, string) {
	name := uniqueName()
	hub, err := messagehub.NewClient(messagehub.Config{Service: name, Timeout: patience})
	s.check(err)
	s.check(hub.Register(s.Context(), messagehub.Registration{Pull: true}))
	return hub, name
}
