// Runs `send` of docs/go.md. The standard library has no SQL driver, so this one prints the statement.
package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"os"
	"testing"
)

type printer struct {
	driver.Conn
	driver.Tx
}

func (p printer) Open(string) (driver.Conn, error) { return p, nil }
func (p printer) Begin() (driver.Tx, error)        { return p, nil }

func (printer) Exec(query string, values []driver.Value) (driver.Result, error) {
	return driver.RowsAffected(1), json.NewEncoder(os.Stdout).Encode([]any{query, values})
}

func TestSend(t *testing.T) {
	sql.Register("printer", printer{})
	db, err := sql.Open("printer", "")
	if err != nil {
		t.Fatal(err)
	}
	tx, err := db.Begin()
	if err != nil {
		t.Fatal(err)
	}

	if err := send(context.Background(), tx, "mail", "welcome", "Zoë"); err != nil {
		t.Fatal(err)
	}
}
