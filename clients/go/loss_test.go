package messagehub

import (
	"context"
	"testing"
)

func TestALostLeaseFailsOnlyAHandlerThatCanHaveNoticed(t *testing.T) {
	ignore := func(context.Context) {}
	check := func(ctx context.Context) { _ = ctx.Err() }
	watch := func(ctx context.Context) { ctx.Done() }
	derive := func(ctx context.Context) { context.AfterFunc(ctx, func() {}) }
	cause := func(ctx context.Context) { _ = context.Cause(ctx) }
	detach := func(ctx context.Context) {
		ctx = context.WithoutCancel(ctx)
		derive(ctx)
		cause(ctx)
		inheritedFrom(ctx)
	}

	for name, test := range map[string]struct {
		before, after func(context.Context)
		fails         bool
	}{
		"never looks":    {ignore, ignore, false},
		"detached":       {detach, detach, false},
		"Err before":     {check, ignore, false},
		"Err after":      {ignore, check, true},
		"Cause after":    {ignore, cause, true},
		"Done before":    {watch, ignore, true},
		"Done after":     {ignore, watch, true},
		"derived before": {derive, ignore, true},
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		held := &lease{loss: leaseLoss{cancel: cancel}}
		receiver := newReceiver(t, func(ctx context.Context, _ Message[any]) error {
			test.before(ctx)
			held.loss.set(true)
			test.after(ctx)
			return nil
		})

		result, returned := receiver.run(ctx, rawMessage{Envelope{Type: "t"}, []byte("null")}, held)

		await(t, returned)
		wantEqual(t, name, result.failure != nil, test.fails)
	}
}
