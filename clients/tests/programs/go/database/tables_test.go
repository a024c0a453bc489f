package database

import (
	"context"
	"strings"
	"testing"
	"time"

	"messagehub"
)

func TestReplicasThatStartTogetherCreateTheTablesOnce(t *testing.T) {
	withEachDriver(t, func(s *service) {
		for _, table := range []string{"hub_inbox", "hub_saga_step", "hub_outgoing"} {
			s.exec("DROP TABLE " + table)
		}

		const replicas = 4
		started := make(chan error, replicas)
		for range replicas {
			go func() {
				_, err := messagehub.NewDatabase(s.Context(), s.db)
				started <- err
			}()
		}
		for range replicas {
			s.check(<-started)
		}

		s.check(s.transaction(confirm))
	})
}

func TestARoleThatMayNotCreateTablesNeedsAllButTheOutbox(t *testing.T) {
	withDrivers(t, []string{"postgres", "pgx"}, func(s *service) {
		s.exec("CREATE ROLE " + s.schema)
		s.exec("GRANT USAGE ON SCHEMA " + s.schema + " TO " + s.schema)
		restricted := s.open(s.source + "&role=" + s.schema)

		s.exec("DROP TABLE hub_outgoing")
		_, err := messagehub.NewDatabase(s.Context(), restricted)
		s.check(err)

		s.exec("DROP TABLE hub_inbox")
		_, err = messagehub.NewDatabase(s.Context(), restricted)
		if err == nil || !strings.Contains(err.Error(), "permission denied") {
			s.Fatalf("got the error %v", err)
		}
	})
}

func daysAgo(days int) string {
	return "'" + time.Now().UTC().AddDate(0, 0, -days).Format(time.DateTime) + "+00:00'"
}

func (s *service) addStep(days int, saga, step, state string) {
	s.exec("INSERT INTO hub_saga_step (updated_at, saga_id, step, state) VALUES ("+daysAgo(days)+", $1, $2, $3)",
		saga, step, state)
}

func TestPruningKeepsRecentRecordsAndThoseThatRefuseALateSignal(t *testing.T) {
	withEachDriver(t, func(s *service) {
		hub, _ := s.newClient()
		s.exec("INSERT INTO hub_inbox VALUES (" + daysAgo(39) + ", 'recent', 'null'), (" + daysAgo(41) + ", 'old', 'null')")
		s.addStep(39, sagaID, "done 39", "done")
		for _, state := range []string{"done", "signalled", "compensated", "refused"} {
			s.addStep(129, sagaID, state+" 129", state)
			s.addStep(131, sagaID, state+" 131", state)
		}

		if s.database.Prune(s.Context(), hub, 40) == nil {
			s.Fatal("an age of 40 nanoseconds is accepted")
		}
		s.check(s.database.Prune(s.Context(), hub, messagehub.DefaultRetention))

		s.want("SELECT message_id FROM hub_inbox", "recent")
		s.want("SELECT step FROM hub_saga_step ORDER BY step", "compensated 129", "done 39", "refused 129")
	})
}

func TestPruningDeletesTheStepsOfASagaOnlyIfTheHubSaysThatItHasEnded(t *testing.T) {
	withEachDriver(t, func(s *service) {
		ctx := s.Context()
		hub, _ := s.newClient()
		start := func(name string) string {
			id, err := hub.StartSaga(ctx, messagehub.Saga{Steps: []messagehub.Step{{Name: name, Wait: time.Hour}}})
			s.check(err)
			s.addStep(41, id, name, "done")
			return id
		}

		start("running")
		aborted := start("aborted")
		_, err := hub.AbortSaga(ctx, messagehub.SagaRef{ID: aborted})
		s.check(err)
		_, err = hub.WaitForSaga(ctx, aborted)
		s.check(err)

		refused, err := messagehub.NewClient(messagehub.Config{Service: "refused", Token: wrongToken})
		s.check(err)
		if s.database.Prune(ctx, refused, messagehub.DefaultRetention) == nil {
			s.Fatal("pruning hides that the hub has refused it")
		}
		s.want("SELECT step FROM hub_saga_step ORDER BY step", "aborted", "running")

		s.check(s.database.Prune(ctx, hub, messagehub.DefaultRetention))
		s.want("SELECT step FROM hub_saga_step", "running")
	})
}

func wrongToken(context.Context) (string, error) { return "wrong", nil }
