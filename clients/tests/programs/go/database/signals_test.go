package database

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v4"

	"messagehub"
)

const signalRow = `{"saga_id":"` + sagaID + `","saga_signal":{"step":"pay","value":"ch_1"}}`

var byID = messagehub.SagaRef{ID: sagaID}

// confirm is the webhook of a payment.
func confirm(tx *sql.Tx) error {
	err := messagehub.Outgoing(tx).SignalSaga(context.Background(), byID, "pay", "ch_1")
	switch {
	case errors.Is(err, messagehub.ErrSagaStepCompensated):
		return addEffect(tx, "refunded by the webhook")
	case err != nil:
		return err
	}
	return addEffect(tx, "paid")
}

// refundIfPaid registers a compensation that refunds what it finds.
func (s *service) refundIfPaid(usesOnce bool) {
	const refund = "INSERT INTO effects SELECT 'refunded' FROM effects WHERE name = 'paid'"

	if usesOnce {
		messagehub.HandleOnce(s.receiver, "compensation", func(_ context.Context, _ message, tx *sql.Tx) error {
			_, err := tx.Exec(refund)
			return err
		})
		return
	}
	messagehub.Handle(s.receiver, "compensation", func(context.Context, message) error {
		_, err := s.db.Exec(refund)
		return err
	})
}

func withAndWithoutOnce(t *testing.T, drivers []string, test func(*service)) {
	t.Parallel()
	for name, usesOnce := range map[string]bool{"once": true, "plain": false} {
		t.Run(name, func(t *testing.T) {
			withDrivers(t, drivers, func(s *service) {
				s.refundIfPaid(usesOnce)
				test(s)
			})
		})
	}
}

func (s *service) awaitBlocked(connections int) {
	s.Helper()
	s.until(func() bool {
		// SQLite shows nobody who waits. But its lock is held, so a second connection in use cannot get on.
		if s.schema == "" {
			return s.db.Stats().InUse > connections
		}
		waiting := "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND application_name = '"
		return len(s.column(waiting+s.schema+"'")) == connections
	})
}

func TestACompensationWaitsForAnOpenSignalAndSeesItsPayment(t *testing.T) {
	withAndWithoutOnce(t, []string{"sqlite3", "postgres", "pgx"}, func(s *service) {
		response := make(chan string, 1)

		s.check(s.transaction(func(tx *sql.Tx) error {
			s.check(confirm(tx))
			go func() { response <- s.deliver(compensation()) }()
			s.awaitBlocked(1)
			return nil
		}))

		if got := <-response; got != "204 " {
			s.Fatal(got)
		}
		s.want(effects, "paid", "refunded")
		s.want(outbox, signalRow)
		s.want(states, "compensated")
	})
}

func TestASignalWaitsForAnOpenCompensationAndIsRefused(t *testing.T) {
	withAndWithoutOnce(t, []string{"postgres", "pgx"}, func(s *service) {
		// No handler runs in the compensation's transaction, so a trigger holds that open.
		lock := "hashtext('" + s.schema + "')"
		s.exec("CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(" +
			lock + "); RETURN NEW; END $$")
		s.exec("CREATE TRIGGER hold AFTER UPDATE ON hub_saga_step FOR EACH ROW EXECUTE FUNCTION hold()")
		response, webhook := make(chan string, 1), make(chan error, 1)

		s.check(s.transaction(func(tx *sql.Tx) error {
			_, err := tx.Exec("SELECT pg_advisory_xact_lock(" + lock + ")")
			s.check(err)
			go func() { response <- s.deliver(compensation()) }()
			s.awaitBlocked(1)
			go func() { webhook <- s.transaction(confirm) }()
			s.awaitBlocked(2)
			return nil
		}))

		s.check(<-webhook)
		if got := <-response; got != "204 " {
			s.Fatal(got)
		}
		s.want(effects, "refunded by the webhook")
		s.want(outbox)
	})
}

func TestASignalAfterTheCompensationIsRefusedAndItsTransactionGoesOn(t *testing.T) {
	withAndWithoutOnce(t, []string{"sqlite3", "postgres", "pgx"}, func(s *service) {
		s.wantResponse(compensation(), "204")

		s.check(s.transaction(confirm))

		s.want(effects, "refunded by the webhook")
		s.want(outbox)
	})
}

func TestASignalThatIsRolledBackLeavesNoRecord(t *testing.T) {
	withEachDriver(t, func(s *service) {
		tx, err := s.db.Begin()
		s.check(err)
		s.check(confirm(tx))
		s.check(tx.Rollback())

		s.want("SELECT step FROM hub_saga_step")
		s.want(outbox)
	})
}

func TestAnApplicationWithoutTheTableOfStepsCanSignalAndCompensate(t *testing.T) {
	withEachDriver(t, func(s *service) {
		s.exec("DROP TABLE hub_saga_step")
		s.database = nil
		s.restart()
		s.refundIfPaid(false)

		s.check(s.transaction(confirm))
		s.wantResponse(compensation(), "204")

		s.want(outbox, signalRow)
		s.want(effects, "paid", "refunded")
	})
}

func TestNeitherASignalNorACompensationGoesOnIfTheRecordCannotBeWritten(t *testing.T) {
	withEachDriver(t, func(s *service) {
		s.exec("ALTER TABLE hub_saga_step RENAME COLUMN state TO other")
		s.exec("INSERT INTO effects VALUES ('paid')")
		s.refundIfPaid(false)

		if err := s.transaction(confirm); err == nil || !strings.Contains(err.Error(), "state") {
			s.Fatalf("got the error %v", err)
		}
		s.wantResponse(compensation(), "500")

		s.want(effects, "paid")
	})
}

func TestASignalThatOvertakesItsActionDoesNotReplaceIt(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleRequestOnce(s.receiver, "*", replyAndShowOwnReply)

		s.check(s.transaction(confirm))
		s.wantResponse(action(), `200 "intent"`)
		s.check(s.transaction(confirm))
		s.want(states, "done")
		s.wantResponse(compensation(), "204")

		s.want(effects, "action", `compensation"intent"`, "paid", "paid")
	})
}

func replyAndShowOwnReply(_ context.Context, message message, tx *sql.Tx) (string, error) {
	return "intent", addEffect(tx, message.Type+string(message.Saga.Replies["pay"]))
}

func decline(_ context.Context, _ message, tx *sql.Tx) error {
	if err := addEffect(tx, "declined"); err != nil {
		return err
	}
	return messagehub.Reject("declined")
}

func TestASignalledStepIsCompensatedOnceEvenIfItsActionIsRejected(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleOnce(s.receiver, "action", decline)
		s.refundIfPaid(true)
		s.check(s.transaction(confirm))

		s.wantResponse(action(), "422")
		s.wantResponse(compensation(), "204")
		s.wantResponse(compensation(), "204")

		s.want(effects, "paid", "refunded")
	})
}

func TestARefusedStepRefusesOnlyAValueThatNamesItsID(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleOnce(s.receiver, "action", decline)
		s.wantResponse(action(), "422")

		s.check(s.transaction(func(tx *sql.Tx) error {
			ctx, outgoing := s.Context(), messagehub.Outgoing(tx)
			for _, spelling := range []string{sagaID, strings.ToUpper(sagaID), strings.ReplaceAll(sagaID, "-", "")} {
				err := outgoing.SignalSaga(ctx, messagehub.SagaRef{ID: spelling, Key: "order-7"}, "pay", nil)
				if !errors.Is(err, messagehub.ErrSagaStepCompensated) {
					s.Errorf("%s: got the error %v", spelling, err)
				}
			}
			return errors.Join(
				outgoing.RejectSaga(ctx, byID, "pay", "expired"),
				outgoing.SignalSaga(ctx, messagehub.SagaRef{Key: "order-7", Sender: "shop"}, "pay", nil),
			)
		}))

		s.want(outbox,
			`{"saga_id":"`+sagaID+`","saga_signal":{"reject":"expired","step":"pay"}}`,
			`{"key":"order-7","saga_signal":{"sender_service":"shop","step":"pay","value":null}}`)
	})
}

func TestAPlainCompensationIsRecordedFirstAndRunsAgainAfterAFailure(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.Handle(s.receiver, "compensation", func(context.Context, message) error {
			_, err := s.db.Exec("INSERT INTO effects " + states)
			return errors.Join(err, messagehub.Retry("the provider is down"))
		})

		s.wantResponse(compensation(), "409")
		s.wantResponse(compensation(), "409")

		s.want(effects, "compensated", "compensated")
	})
}

func TestOnlyTheHandledCompensationOfAStepThatWaitsIsRecorded(t *testing.T) {
	withEachDriver(t, func(s *service) {
		s.wantResponse(compensation(), `409 {"reason":"no handler`)

		messagehub.Handle(s.receiver, "*", func(context.Context, message) error { return nil })
		withoutWait := compensation()
		withoutWait.Saga.Waits = false
		s.wantResponse(action(), "204")
		s.wantResponse(withoutWait, "204")

		s.want(states)
	})
}

func TestAPlainActionIsRejectedAfterItsCompensation(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.Handle(s.receiver, "*", func(_ context.Context, message message) error {
			return s.transaction(func(tx *sql.Tx) error { return addEffect(tx, message.Type) })
		})

		s.wantResponse(action(), "204")
		s.wantResponse(compensation(), "204")
		s.wantResponse(action(), `422 {"reason":"the step is compensated already"}`)

		s.want(effects, "action", "compensation")
	})
}

func TestOnceFinishesACompensationThatAReleaseWithAPlainHandlerHasBegun(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleRequestOnce(s.receiver, "action", replyAndShowOwnReply)
		messagehub.Handle(s.receiver, "compensation", func(context.Context, message) error { return messagehub.Retry("down") })
		s.wantResponse(action(), "200")
		s.wantResponse(compensation(), "409")
		s.want("SELECT reply FROM hub_saga_step", `undo:"intent"`)

		s.restart()
		messagehub.HandleRequestOnce(s.receiver, "compensation", replyAndShowOwnReply)
		withoutReply := compensation()
		withoutReply.Saga.Replies = map[string]json.RawMessage{"pay": []byte("null")}
		s.wantResponse(withoutReply, "204")
		s.wantResponse(compensation(), "204")

		s.want(effects, "action", `compensation"intent"`)
	})
}

func TestATransactionOfPgxSendsOnlyIfItCommitsAndLearnsOfALateSignal(t *testing.T) {
	withDrivers(t, []string{"pgx"}, func(s *service) {
		ctx := s.Context()
		connection, err := pgx.Connect(ctx, s.source)
		s.check(err)
		defer connection.Close(ctx)

		signal := func(end func(pgx.Tx, context.Context) error) error {
			tx, err := connection.Begin(ctx)
			s.check(err)
			defer func() { s.check(end(tx, ctx)) }()
			return messagehub.OutgoingPgx(tx).SignalSaga(ctx, byID, "pay", "ch_1")
		}

		s.check(signal(pgx.Tx.Rollback))
		s.check(signal(pgx.Tx.Commit))
		s.wantRefusal("ch_2", messagehub.ErrSagaStepSignalled)
		s.refundIfPaid(true)
		s.wantResponse(compensation(), "204")
		if err := signal(pgx.Tx.Commit); !errors.Is(err, messagehub.ErrSagaStepCompensated) {
			s.Fatalf("got the error %v", err)
		}

		s.want(outbox, signalRow)
	})
}

// wantRefusal commits a signal, whose error must match want.
func (s *service) wantRefusal(value any, want error) {
	s.Helper()
	s.check(s.transaction(func(tx *sql.Tx) error {
		if err := messagehub.Outgoing(tx).SignalSaga(s.Context(), byID, "pay", value); !errors.Is(err, want) {
			s.Errorf("%s: got the error %v, want %v", value, err, want)
		}
		return nil
	}))
}

func TestEachAttemptOfACompensationGetsTheSignalThatTheHubLacks(t *testing.T) {
	t.Parallel()
	for name, usesOnce := range map[string]bool{"once": true, "plain": false} {
		t.Run(name, func(t *testing.T) {
			withEachDriver(t, func(s *service) {
				showSignals := func(_ context.Context, message message) error {
					signals := message.Saga.Signals
					return messagehub.Retry(strings.Trim(string(signals["approve"])+string(signals["pay"]), `"`))
				}
				if usesOnce {
					messagehub.HandleOnce(s.receiver, "*", func(ctx context.Context, message message, _ *sql.Tx) error {
						return showSignals(ctx, message)
					})
				} else {
					messagehub.Handle(s.receiver, "*", showSignals)
				}
				undo, response := compensation(), make(chan string, 1)
				undo.Saga.Signals = map[string]json.RawMessage{"approve": []byte("7")}

				s.check(s.transaction(func(tx *sql.Tx) error {
					s.check(confirm(tx))
					go func() { response <- s.deliver(undo) }()
					s.awaitBlocked(1)
					return nil
				}))

				const want = `409 {"reason":"7\"ch_1"`
				if got := <-response; !strings.HasPrefix(got, want) {
					s.Fatal(got)
				}
				s.wantResponse(undo, want)
			})
		})
	}
}

func TestOnlyTheFirstValueOfASignalIsAcceptedAndCanBeRepeated(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleOnce(s.receiver, "*", func(_ context.Context, message message, tx *sql.Tx) error {
			return addEffect(tx, string(message.Saga.Signals["pay"]))
		})
		const first = `{"charge":9007199254740993,"note":"\u0000"}`

		s.wantRefusal(json.RawMessage(first), nil)
		s.wantRefusal(json.RawMessage(`{"note": "\u0000", "charge": 9007199254740993}`), nil)
		s.wantRefusal(json.RawMessage(`{"charge":9007199254740992,"note":"\u0000"}`), messagehub.ErrSagaStepSignalled)
		s.want("SELECT count(*) FROM hub_outgoing", "2")

		s.wantResponse(compensation(), "204")
		s.want(effects, first)
		s.wantRefusal(json.RawMessage(first), messagehub.ErrSagaStepCompensated)
	})
}

func TestOfTwoSignalsAtOnceOnlyOneIsAccepted(t *testing.T) {
	withEachDriver(t, func(s *service) {
		second := make(chan error, 1)

		s.check(s.transaction(func(tx *sql.Tx) error {
			s.check(confirm(tx))
			go func() {
				second <- s.transaction(func(tx *sql.Tx) error {
					return messagehub.Outgoing(tx).SignalSaga(s.Context(), byID, "pay", "ch_2")
				})
			}()
			s.awaitBlocked(1)
			return nil
		}))

		if err := <-second; !errors.Is(err, messagehub.ErrSagaStepSignalled) {
			s.Fatalf("got the error %v", err)
		}
		s.want(outbox, signalRow)
	})
}

func TestTheValueOfASignalIsPrunedWithItsStep(t *testing.T) {
	withEachDriver(t, func(s *service) {
		hub, _ := s.newClient()
		s.check(s.transaction(confirm))
		s.want("SELECT step FROM hub_saga_step ORDER BY step", "pay", "pay:signal")
		s.exec("UPDATE hub_saga_step SET updated_at = " + daysAgo(41))

		s.check(s.database.Prune(s.Context(), hub, messagehub.DefaultRetention))

		s.want("SELECT step FROM hub_saga_step")
	})
}
