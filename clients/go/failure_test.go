package messagehub

import (
	"log"
	"strings"
	"testing"
	"time"
)

func TestASnoozeWithoutItsUnitIsLogged(t *testing.T) {
	var logged strings.Builder
	earlier := log.Writer()
	log.SetOutput(&logged)
	for _, delay := range []time.Duration{0, 60, 500 * time.Millisecond} {
		_ = Snooze(delay, "later")
	}
	log.SetOutput(earlier)

	wantEqual(t, "warnings", strings.Count(logged.String(), missingUnit), 1)
}
