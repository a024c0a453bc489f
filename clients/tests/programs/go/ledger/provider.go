package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/pgxpool"

	"messagehub"
)

// A payment is as the provider shows it.
type payment struct {
	ID      string `json:"id"`
	SagaID  string `json:"saga_id"`
	OrderID int    `json:"order_id"`
	Amount  int    `json:"amount"`
	Status  string `json:"status"`
}

type payments struct{ pool *pgxpool.Pool }

func (p payments) open(ctx context.Context, message messagehub.Message[order]) error {
	order, sagaID := message.Content, message.Saga.ID
	body := map[string]any{"saga_id": sagaID, "order_id": order.ID, "amount": order.Price, "request_id": order.RequestID}
	return callProvider(ctx, "/payments", "pay-"+sagaID, body, nil)
}

// refundIfPaid always asks the provider, because a customer may have paid although no webhook has come.
func (p payments) refundIfPaid(ctx context.Context, message messagehub.Message[order]) error {
	var found []payment
	if err := callProvider(ctx, "/payments/search", "", map[string]any{"saga_id": message.Saga.ID}, &found); err != nil {
		return err
	}

	for _, payment := range found {
		if payment.Status == "confirmed" {
			return p.refund(ctx, payment)
		}
	}
	return nil
}

func (p payments) refund(ctx context.Context, payment payment) error {
	body := map[string]any{"saga_id": payment.SagaID}
	if err := callProvider(ctx, "/refunds", "refund-"+payment.SagaID, body, nil); err != nil {
		return err
	}

	// The charge is not booked yet if its webhook was late or lost.
	return p.pool.BeginFunc(ctx, func(tx pgx.Tx) error {
		return errors.Join(book(ctx, tx, "charge", payment), book(ctx, tx, "refund", payment))
	})
}

func (p payments) webhook(w http.ResponseWriter, request *http.Request) {
	var payment payment
	err := json.NewDecoder(request.Body).Decode(&payment)
	if err == nil {
		err = p.settle(request.Context(), payment)
	}

	if err != nil {
		log.Println("the webhook failed:", err)
		w.WriteHeader(http.StatusInternalServerError)
	}
}

func (p payments) settle(ctx context.Context, payment payment) error {
	err := p.pool.BeginFunc(ctx, func(tx pgx.Tx) error {
		outbox, saga := messagehub.OutgoingPgx(tx), messagehub.SagaRef{ID: payment.SagaID}
		if payment.Status != "confirmed" {
			return outbox.RejectSaga(ctx, saga, "pay", "card declined")
		}

		if err := outbox.SignalSaga(ctx, saga, "pay", map[string]string{"payment": payment.ID}); err != nil {
			return err
		}
		return book(ctx, tx, "charge", payment)
	})

	if errors.Is(err, messagehub.ErrSagaStepCompensated) {
		return p.refund(ctx, payment)
	}
	return err
}

// book can be repeated, by both the webhook and the compensation.
func book(ctx context.Context, tx pgx.Tx, kind string, payment payment) error {
	_, err := tx.Exec(ctx,
		"INSERT INTO ledger (order_id, kind, amount, payment) VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING",
		payment.OrderID, kind, payment.Amount, payment.ID)
	return err
}

func callProvider(ctx context.Context, path, idempotencyKey string, body, result any) error {
	url, encoded := os.Getenv("PROVIDER")+path, must(json.Marshal(body))
	request := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(encoded)))
	request.Header.Set("Idempotency-Key", idempotencyKey)

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode >= 300 {
		return fmt.Errorf("the provider responded to %s with %s", path, response.Status)
	}
	if result == nil {
		return nil
	}
	return json.NewDecoder(response.Body).Decode(result)
}
