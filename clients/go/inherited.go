package messagehub

import (
	"context"
	"net/http"
	"net/url"
)

// inherited is what a message gets from the context of its send. It travels beside the body, so that a repeat in
// another trace is still a repeat.
type inherited struct {
	traceparent   string
	tracestate    string
	correlationID string
	tenant        string // in the body
}

type inheritedKey struct{}

// ContextWithTrace returns a context whose sends continue a W3C trace. A handler's context has the trace of its
// message already.
func ContextWithTrace(ctx context.Context, traceparent, tracestate string) context.Context {
	values := inheritedFrom(ctx)
	values.traceparent, values.tracestate = traceparent, tracestate
	return context.WithValue(ctx, inheritedKey{}, values)
}

func inheritedFrom(ctx context.Context) inherited {
	values, _ := ctx.Value(inheritedKey{}).(inherited)
	return values
}

func (i inherited) addTo(header http.Header) {
	for name, value := range map[string]string{
		"Traceparent":        dropIfBroken(i.traceparent),
		"Tracestate":         dropIfBroken(i.tracestate),
		"Hub-Correlation-Id": url.PathEscape(i.correlationID),
	} {
		if value != "" {
			header.Set(name, value)
		}
	}
}

// dropIfBroken keeps a broken trace from failing the send.
func dropIfBroken(trace string) string {
	if !isPrintableASCII(trace) {
		return ""
	}
	return trace
}
