// The shop's payments service, like shop/payments.py. Its handlers use pgx through database/sql, and its
// webhook uses pgx itself.
//
// The release `express` handles a new event. The release `wrong-schema` requires a field that nobody sends.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v4/pgxpool"
	_ "github.com/jackc/pgx/v4/stdlib"

	"messagehub"
)

var release = os.Getenv("RELEASE")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	database := must(messagehub.NewDatabase(ctx, must(sql.Open("pgx", os.Getenv("POSTGRES")))))
	config := messagehub.ReceiverConfig{Secrets: []string{os.Getenv("SECRET")}, Database: database}
	receiver := must(messagehub.NewReceiver(config))

	hub := must(messagehub.NewClient(messagehub.Config{Service: "payments"}))
	messagehub.HandleOnce(receiver, "card.charge", charging(hub))
	messagehub.HandleOnce(receiver, "fee.book", booking("fee"))
	messagehub.HandleOnce(receiver, "card.refund", booking("refund"))
	messagehub.HandleOnce(receiver, "invoice.issue", booking("invoice"))
	if release == "express" {
		messagehub.HandleOnce(receiver, "order.placed", booking("forecast"))
	}

	payments := payments{must(pgxpool.Connect(ctx, os.Getenv("POSTGRES")))}
	messagehub.Handle(receiver, "payment.open", payments.open)
	messagehub.Handle(receiver, "payment.refund", payments.refundIfPaid)
	http.HandleFunc("POST /webhook", payments.webhook)
	http.Handle("POST /hub/messages", receiver)

	var server http.Server
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		if err := server.Serve(listener); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	fmt.Printf("running on http://%s\n", listener.Addr())

	if os.Getenv("MODE") == "pull" {
		check(hub.Consume(ctx, receiver, messagehub.ConsumerConfig{Lease: 3 * time.Second}))
	}
	<-ctx.Done()
	check(server.Shutdown(context.Background()))
}

type order struct {
	ID        int    `json:"id"`
	Price     int    `json:"price"`
	Card      string `json:"card"`
	Currency  string `json:"currency"`
	RequestID string `json:"request_id"`
}

func booking(kind string) func(context.Context, messagehub.Message[order], *sql.Tx) error {
	return func(ctx context.Context, message messagehub.Message[order], tx *sql.Tx) error {
		order := message.Content
		if release == "wrong-schema" && order.Currency == "" {
			return &messagehub.UnreadableError{Reason: "currency is missing"}
		}

		_, err := tx.ExecContext(ctx, "INSERT INTO ledger (order_id, kind, amount) VALUES ($1, $2, $3)",
			order.ID, kind, order.Price)
		return err
	}
}

// charging books before it checks the card, so that its rejection has something to roll back.
func charging(hub *messagehub.Client) func(context.Context, messagehub.Message[order], *sql.Tx) error {
	return func(ctx context.Context, message messagehub.Message[order], tx *sql.Tx) error {
		if _, err := hub.Send(ctx, "payments", "fee.book", message.Content); err != nil {
			return err
		}
		if err := booking("charge")(ctx, message, tx); err != nil {
			return err
		}
		if message.Content.Card == "expired" {
			return messagehub.Reject("card declined")
		}
		return nil
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
