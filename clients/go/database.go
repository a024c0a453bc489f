package messagehub

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
)

// A Database is the service's own PostgreSQL or SQLite database, in which the package records handled
// messages and the steps of sagas. Give it to a receiver as [ReceiverConfig.Database]. It is safe for
// concurrent use.
type Database struct {
	db      *sql.DB
	writers *writerQueue // nil for PostgreSQL
}

// NewDatabase creates the tables hub_inbox, hub_saga_step and hub_outgoing, unless they exist. It takes
// PostgreSQL, or SQLite 3.35 or newer, with any driver. Each service needs its own database or schema.
func NewDatabase(ctx context.Context, db *sql.DB) (*Database, error) {
	database := &Database{db: db}

	create, err := database.detectDialect(ctx)
	if err != nil {
		return nil, err
	}
	if err := create(ctx); err != nil {
		return nil, fmt.Errorf("cannot create the tables of Message Hub: %w", err)
	}
	return database, nil
}

// detectDialect gives SQLite its queue, and returns the function that creates the tables. It asks the database,
// because a driver can be registered under any name, or wrapped.
func (d *Database) detectDialect(ctx context.Context) (func(context.Context) error, error) {
	// PostgreSQL is asked first, because it would log the error of the other query.
	var version string
	err := d.db.QueryRowContext(ctx, "SELECT version()").Scan(&version)

	switch {
	case err == nil && strings.HasPrefix(version, "PostgreSQL"):
		return d.createPostgresTables, nil
	case err == nil:
		return nil, fmt.Errorf("the database must be PostgreSQL or SQLite, but its version is %q", version)
	case d.db.QueryRowContext(ctx, "SELECT sqlite_version()").Scan(&version) == nil:
		d.writers = newWriterQueue()
		return d.createSQLiteTables, nil
	}
	return nil, fmt.Errorf("cannot query the database: %w", err)
}

// transaction commits unless work fails or panics, or ctx ends.
func (d *Database) transaction(ctx context.Context, work func(*sql.Tx) error) error {
	if d.writers != nil {
		endTurn, err := d.writers.await(ctx)
		if err != nil {
			return fmt.Errorf("cannot begin a transaction: %w", err)
		}
		defer endTurn()
	}

	tx, err := d.db.BeginTx(ctx, nil)
	if err != nil {
		return fmt.Errorf("cannot begin a transaction: %w", err)
	}
	defer tx.Rollback()

	if err := work(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("cannot commit: %w", err)
	}
	return nil
}

// An executor runs a statement in an open transaction, and returns how many rows it has changed.
//
// SQLite numbers the parameters as they first appear, so $1 must come before $2.
type executor func(ctx context.Context, statement string, arguments ...any) (int64, error)

func executorOf(tx *sql.Tx) executor {
	return func(ctx context.Context, statement string, arguments ...any) (int64, error) {
		result, err := tx.ExecContext(ctx, statement, arguments...)
		if err != nil {
			return 0, err
		}
		return result.RowsAffected()
	}
}

// savepoint undoes work if that fails, and keeps the transaction usable. Only after a failure of work itself
// does it return undone, the error of work.
func (exec executor) savepoint(ctx context.Context, name string, work func() error) (undone, err error) {
	if _, err := exec(ctx, "SAVEPOINT "+name); err != nil {
		return nil, err
	}

	if undone = work(); undone != nil {
		if _, err := exec(ctx, "ROLLBACK TO SAVEPOINT "+name); err != nil {
			return nil, errors.Join(undone, fmt.Errorf("the transaction has ended early: %w", err))
		}
	}

	// With any driver, this fails if work has committed or rolled back, or has hidden an error of PostgreSQL.
	if _, err := exec(ctx, "RELEASE SAVEPOINT "+name); err != nil {
		return nil, fmt.Errorf("the transaction has failed or ended early: %w", err)
	}
	return undone, nil
}

// sqlState is the code of an error of PostgreSQL, or empty.
func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

func isMissingTable(err error) bool {
	const undefinedTable = "42P01"
	return sqlState(err) == undefinedTable || strings.Contains(err.Error(), "no such table:")
}
