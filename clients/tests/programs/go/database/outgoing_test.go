package database

import (
	"context"
	"database/sql"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"messagehub"
	"shop/orders"  // from docs/go.md
	"shop/tracing" // from docs/go.md
)

// relay sends the rows of an SQLite database until the test ends.
func (s *service) relay(sender string) {
	path, _, _ := strings.Cut(s.source, "?")
	relay := exec.Command("message-hub", "relay", "--database", path, "--sender", sender)
	s.check(relay.Start())

	s.Cleanup(func() {
		s.check(relay.Process.Kill())
		if err := relay.Wait(); relay.ProcessState.Exited() {
			s.Errorf("the relay has ended by itself: %v", err)
		}
	})
}

func (s *service) consume(hub *messagehub.Client, receiver *messagehub.Receiver) {
	ended := make(chan error)
	go func() { ended <- hub.Consume(s.Context(), receiver, messagehub.ConsumerConfig{}) }()
	s.Cleanup(func() { s.check(<-ended) })
}

func TestTheOutboxStartsSignalsRejectsAndAbortsSagas(t *testing.T) {
	withDrivers(t, []string{"sqlite3"}, func(s *service) {
		ctx := s.Context()
		hub, name := s.newClient()
		messagehub.HandleOnce(s.receiver, "ended",
			func(_ context.Context, message messagehub.Message[messagehub.SagaEnd[string]], tx *sql.Tx) error {
				end := message.Content
				parts := []string{end.Context, end.Status, end.Cause, string(end.Signals["approve"]), string(end.Rejection)}
				return addEffect(tx, strings.Join(parts, "|"))
			})
		s.consume(hub, s.receiver)
		s.relay(name)

		saga := func(key string) messagehub.Saga {
			steps := []messagehub.Step{{Name: "approve", Wait: 90 * 24 * time.Hour}}
			return messagehub.Saga{Key: key, Steps: steps, OnEnd: "ended", EndContext: key}
		}
		request := messagehub.WithIdempotencyKey(name + " é")

		s.check(s.transaction(func(tx *sql.Tx) error {
			outgoing := messagehub.Outgoing(tx)
			return errors.Join(
				outgoing.StartSaga(ctx, saga("a"), request),
				outgoing.SignalSaga(ctx, messagehub.SagaRef{Key: "a"}, "approve", 7),
				outgoing.StartSaga(ctx, saga("b")),
				outgoing.RejectSaga(ctx, messagehub.SagaRef{Key: "b"}, "approve", "no"),
				outgoing.StartSaga(ctx, saga("c")),
				outgoing.AbortSaga(ctx, messagehub.SagaRef{Key: "c"}),
			)
		}))

		s.until(func() bool { return len(s.column(effects)) == 3 })
		s.want(effects, "a|completed||7|null", `b|compensated|rejected||"no"`, "c|compensated|aborted||null")

		// The saga holds its key, so only a repeat of its start succeeds.
		_, err := hub.StartSaga(ctx, saga("a"), request)
		s.check(err)
	})
}

func TestTheOrderOfTheManualLearnsHowItsSagaHasEnded(t *testing.T) {
	withDrivers(t, []string{"sqlite3"}, func(s *service) {
		s.exec("CREATE TABLE orders (id TEXT, status TEXT)")
		hub, name := s.newClient()
		messagehub.HandleOnce(s.receiver, "order.ended", orders.Ended)
		s.consume(hub, s.receiver)
		s.relay(name)

		steps := []messagehub.Step{{Name: "approve", Wait: time.Second}}
		s.check(s.transaction(func(tx *sql.Tx) error { return orders.Place(s.Context(), tx, "7", steps) }))

		s.until(func() bool { return s.column("SELECT status FROM orders")[0] == "compensated" })
	})
}

func TestTheTracingOfTheManualMakesOneTraceThroughSendsAndTheOutbox(t *testing.T) {
	withDrivers(t, []string{"sqlite3"}, func(s *service) {
		spans := tracetest.NewSpanRecorder()
		otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))

		hub, name := s.newClient()
		receiver, err := messagehub.NewReceiver(messagehub.ReceiverConfig{Database: s.database, Middleware: tracing.Middleware})
		s.check(err)
		messagehub.HandleOnce(receiver, "order", func(ctx context.Context, _ message, tx *sql.Tx) error {
			return messagehub.Outgoing(tx).Send(ctx, name, "mail", nil)
		})
		messagehub.Handle(receiver, "mail", func(context.Context, message) error { return messagehub.Reject("no address") })
		s.consume(hub, receiver)

		ctx, request := otel.Tracer("test").Start(s.Context(), "request")
		_, err = hub.Send(tracing.Propagate(ctx), name, "order", nil)
		s.check(err)

		s.until(func() bool { return len(spans.Ended()) == 1 })
		order := spans.Ended()[0].SpanContext()
		s.want("SELECT traceparent FROM hub_outgoing", "00-"+order.TraceID().String()+"-"+order.SpanID().String()+"-01")

		s.relay(name)
		s.until(func() bool { return len(spans.Ended()) == 2 })
		for i, want := range []codes.Code{codes.Unset, codes.Error} {
			span := spans.Ended()[i]
			if span.SpanContext().TraceID() != request.SpanContext().TraceID() || span.Status().Code != want {
				s.Errorf("%s has the trace %s and the status %v", span.Name(), span.SpanContext().TraceID(), span.Status())
			}
		}
	})
}
