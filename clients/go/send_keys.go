package messagehub

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// sendKeys makes the idempotency keys of what one attempt sends. Its retry derives the same ones, and so
// doubles nothing.
type sendKeys struct {
	message      Envelope
	hasSucceeded atomic.Bool

	mu        sync.Mutex
	counts    map[string]int
	givenBack []string
}

type sendKeysKey struct{}

func withSendKeys(ctx context.Context, message Envelope) (context.Context, *sendKeys) {
	keys := &sendKeys{message: message, counts: map[string]int{}}
	return context.WithValue(ctx, sendKeysKey{}, keys), keys
}

// sendKeysOf returns nil unless ctx is that of a handler that runs or has failed. The goroutines of a failed
// one may go on beside its retry.
func sendKeysOf(ctx context.Context) *sendKeys {
	keys, _ := ctx.Value(sendKeysKey{}).(*sendKeys)
	if keys == nil || keys.hasSucceeded.Load() {
		return nil
	}
	return keys
}

// take gives equal requests consecutive keys. The values are canonical JSON.
func (k *sendKeys) take(path string, values []byte) string {
	// A handler that snoozes has not failed, so its next run sends anew.
	delivered := k.message.deliveredKey()
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %d %q %s", k.message.Target, delivered, k.message.Snoozes, path, values))
	// An id begins with the time, which keeps the hub's index of keys compact.
	stem := fmt.Sprintf("%.12s-%x-", strings.ReplaceAll(delivered, "-", ""), sum[:16])

	k.mu.Lock()
	defer k.mu.Unlock()

	if i := slices.IndexFunc(k.givenBack, func(key string) bool { return strings.HasPrefix(key, stem) }); i >= 0 {
		key := k.givenBack[i]
		k.givenBack = slices.Delete(k.givenBack, i, i+1)
		return key
	}
	k.counts[stem]++
	return fmt.Sprint(stem, k.counts[stem])
}

// giveBack is for a call that has failed: the next equal one tries it again.
func (k *sendKeys) giveBack(key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.givenBack = append(k.givenBack, key)
}

// reserve is for a key that the handler passes, which may be that of a failed call.
func (k *sendKeys) reserve(key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.givenBack = slices.DeleteFunc(k.givenBack, func(failed string) bool { return failed == key })
}
