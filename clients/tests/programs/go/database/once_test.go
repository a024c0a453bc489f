package database

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"messagehub"
)

func TestAHandlerThatFailsInAnyWayLeavesNoWorkAndNoRecord(t *testing.T) {
	withEachDriver(t, func(s *service) {
		failures := map[string]func(*sql.Tx) error{
			"error":    func(*sql.Tx) error { return errors.New("broken") },
			"panic":    func(*sql.Tx) error { panic("broken") },
			"rollback": (*sql.Tx).Rollback,
			"rollback statement": func(tx *sql.Tx) error {
				_, err := tx.Exec("ROLLBACK")
				return err
			},
			"rejection beside an error": func(*sql.Tx) error {
				return errors.Join(messagehub.Reject("no"), errors.New("broken"))
			},
		}
		if s.schema != "" {
			failures["hidden error"] = func(tx *sql.Tx) error {
				if _, err := tx.Exec("SELECT 1 / 0"); err == nil {
					s.Error("the statement has not failed")
				}
				return nil
			}
		}

		for name, fail := range failures {
			messagehub.HandleOnce(s.receiver, name, func(_ context.Context, _ message, tx *sql.Tx) error {
				if err := addEffect(tx, name); err != nil {
					s.Error(err)
				}
				return fail(tx)
			})

			inSaga := action()
			inSaga.Type = name
			s.wantResponse(plain(name), "500")
			s.wantResponse(inSaga, "500")
		}

		s.want(effects)
		s.want(states)
		s.want("SELECT message_id FROM hub_inbox")
	})
}

func TestAHandlerThatCommitsByItselfDoesNotRunAgain(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleOnce(s.receiver, "*", func(_ context.Context, message message, tx *sql.Tx) error {
			return errors.Join(addEffect(tx, message.Type), tx.Commit())
		})
		const early = ` {"reason":"an earlier attempt committed by itself`

		order := plain("order")
		s.wantResponse(order, "500")
		s.wantResponse(order, "422"+early)

		// The action is not rejected, so its saga compensates it.
		s.wantResponse(action(), "500")
		s.wantResponse(action(), "409"+early)
		s.wantResponse(compensation(), "500")
		s.wantResponse(compensation(), "422"+early)

		s.want(effects, "action", "compensation", "order")
	})
}

func TestARepeatAfterARestartGetsTheFirstReplyOrLearnsThatItWasDropped(t *testing.T) {
	withEachDriver(t, func(s *service) {
		short, long := plain("repeat"), plain("repeat")
		short.Content, long.Content = 3, 70_000

		for range 2 {
			s.restart()
			messagehub.HandleRequestOnce(s.receiver, "repeat",
				func(_ context.Context, message messagehub.Message[int], tx *sql.Tx) (string, error) {
					return strings.Repeat("é", message.Content), addEffect(tx, fmt.Sprint(message.Content))
				})

			s.wantResponse(short, `200 "ééé"`)
			s.wantResponse(long, "200 \xff")
			short.Content = "only a message that is to run is decoded"
		}

		s.want(effects, "3", "70000")
		s.want("SELECT reply FROM hub_inbox ORDER BY length(reply)", `"ééé"`, `{"hub_reply_dropped":true}`)
	})
}

func TestACompensationGetsAReplyThatIsTooLongForTheHub(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleRequestOnce(s.receiver, "action", func(context.Context, message, *sql.Tx) (string, error) {
			return strings.Repeat("x", 70_000), nil
		})
		messagehub.HandleOnce(s.receiver, "compensation", func(_ context.Context, message message, tx *sql.Tx) error {
			return addEffect(tx, fmt.Sprint(len(message.Saga.Replies["pay"])))
		})

		s.wantResponse(action(), "200 \xff")
		s.wantResponse(compensation(), "204")

		s.want(effects, "70002")
	})
}

func TestAnActionThatCannotBeReadIsNotRefused(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleOnce(s.receiver, "*", func(context.Context, messagehub.Message[int], *sql.Tx) error { return nil })
		unreadable, needless := action(), compensation()
		unreadable.Content, needless.Content = "text", "text"

		s.wantResponse(unreadable, "409")
		s.want(states)

		s.wantResponse(needless, "204")
	})
}

func TestARejectionIsRecordedWhateverBytesItsReasonHas(t *testing.T) {
	withEachDriver(t, func(s *service) {
		messagehub.HandleOnce(s.receiver, "action", func(context.Context, message, *sql.Tx) error {
			return fmt.Errorf("wrapped: %w", messagehub.Reject("no\x00\xff"))
		})

		s.wantResponse(action(), "422")

		s.want("SELECT state || ' ' || reply FROM hub_saga_step", "refused no\ufffd")
	})
}

func TestASagaThatTimesOutStopsItsActionAndRefundsNothing(t *testing.T) {
	withDrivers(t, []string{"pgx"}, func(s *service) {
		charged := make(chan struct{}, 10)
		messagehub.HandleOnce(s.receiver, "charge", func(ctx context.Context, _ message, tx *sql.Tx) error {
			err := addEffect(tx, "charge")
			charged <- struct{}{}
			<-ctx.Done()
			if cause := context.Cause(ctx); !errors.Is(cause, messagehub.ErrSagaCompensating) {
				s.Errorf("the context has ended with %v", cause)
			}
			return err
		})
		messagehub.HandleOnce(s.receiver, "refund", adding("refund"))

		hub, name := s.newClient()
		ctx, stop := context.WithTimeout(s.Context(), patience)
		ended := make(chan error)
		go func() { ended <- hub.Consume(ctx, s.receiver, messagehub.ConsumerConfig{Lease: 6 * time.Second}) }()
		defer func() { stop(); s.check(<-ended) }()

		pay := messagehub.Step{
			Name:         "pay",
			Target:       name,
			Action:       &messagehub.StepMessage{Type: "charge"},
			Compensation: &messagehub.StepMessage{Type: "refund"},
		}

		// On a slow machine, a saga can time out before its action has begun.
		var saga messagehub.SagaState
		for timeout := 2 * time.Second; len(charged) == 0; timeout *= 2 {
			id, err := hub.StartSaga(ctx, messagehub.Saga{Steps: []messagehub.Step{pay}, Timeout: timeout})
			s.check(err)
			saga, err = hub.WaitForSaga(ctx, id)
			s.check(err)
		}

		if saga.Status != "compensated" || saga.Cause != "timeout" {
			s.Fatalf("the saga is %+v", saga)
		}
		s.want(states+" AND saga_id = '"+saga.ID+"'", "compensated")
		s.want(effects)
	})
}

// useSQLiteWith opens the database again with other settings.
func (s *service) useSQLiteWith(settings string) {
	path, _, _ := strings.Cut(s.source, "?")
	s.db = s.open(path + "?_journal_mode=WAL&_txlock=immediate&" + settings)

	var err error
	s.database, err = messagehub.NewDatabase(s.Context(), s.db)
	s.check(err)
	s.restart()
}

func TestHandlersQueueForSQLiteWhateverItsBusyTimeout(t *testing.T) {
	withDrivers(t, []string{"sqlite3"}, func(s *service) {
		s.useSQLiteWith("_busy_timeout=1")
		messagehub.HandleOnce(s.receiver, "*", func(_ context.Context, _ message, tx *sql.Tx) error {
			time.Sleep(50 * time.Millisecond)
			return addEffect(tx, "slow")
		})

		const messages = 10
		responses := make(chan string, messages)
		for range messages {
			go func() { responses <- s.deliver(plain("slow")) }()
		}
		for range messages {
			if got := <-responses; got != "204 " {
				s.Error(got)
			}
		}
	})
}

func TestABacklogOfHandlersLetsAnotherWriterOfSQLiteIn(t *testing.T) {
	withDrivers(t, []string{"sqlite3"}, func(s *service) {
		s.useSQLiteWith("_busy_timeout=20000")
		messagehub.HandleOnce(s.receiver, "*", func(_ context.Context, _ message, tx *sql.Tx) error {
			time.Sleep(500 * time.Millisecond)
			return addEffect(tx, "slow")
		})

		var hasWritten atomic.Bool
		var backlog sync.WaitGroup
		for range 3 {
			backlog.Add(1)
			go func() {
				defer backlog.Done()
				for !hasWritten.Load() {
					s.deliver(plain("slow"))
				}
			}()
		}
		s.until(func() bool { return len(s.column(effects)) > 0 })

		err := s.transaction(confirm)
		hasWritten.Store(true)
		backlog.Wait()
		s.check(err)
	})
}
