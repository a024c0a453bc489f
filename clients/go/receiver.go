package messagehub

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// The type of the messages that `message-hub services test` sends.
const testType = "hub.test"

// ReceiverConfig has the settings of a [Receiver]. A consumer needs none.
type ReceiverConfig struct {
	// Secrets verify pushed messages: the service's signing secret, or two during a rotation.
	Secrets []string

	// HandlerTimeout cancels a handler's context, and fails its attempt. The default is no limit.
	HandlerTimeout time.Duration

	// Database has the records of [HandleOnce]. For any handler, it also records that a step which waits for
	// a signal is compensated, so that [Outbox.SignalSaga] can refuse a late signal.
	Database *Database

	// Middleware runs around every handler.
	Middleware Middleware
}

// A Receiver has the handlers of a service. Serve it as an [net/http.Handler], or pass it to [Client.Consume].
// It answers a repeat of one of its last 10,000 messages without running the handler again.
type Receiver struct {
	keys       signingKeys
	timeout    time.Duration
	database   *Database
	middleware Middleware
	inbox      inbox
	hasWarned  atomic.Bool // of a missing database

	mu     sync.RWMutex
	routes []route
}

type route struct {
	pattern string
	matcher *regexp.Regexp
	handler handler
}

type handler struct {
	call      handlerFunc
	line      string // where it was registered
	isOnce    bool
	isBuiltIn bool // it stands in for a handler that the application does not have
}

type handlerFunc func(context.Context, rawMessage) (reply any, err error)

// NewReceiver returns a receiver without handlers. Add them with [Handle], [HandleOnce] and their like.
func NewReceiver(config ReceiverConfig) (*Receiver, error) {
	if config.HandlerTimeout < 0 {
		return nil, errors.New("ReceiverConfig.HandlerTimeout must not be negative")
	}

	keys, err := parseSecrets(config.Secrets)
	if err != nil {
		return nil, err
	}
	return &Receiver{
		keys:       keys,
		timeout:    config.HandlerTimeout,
		database:   config.Database,
		middleware: config.Middleware,
	}, nil
}

// Handle registers the handler of a message type, in which * stands for any characters. The exact type wins, and
// then the first pattern that matches. Handle panics if the pattern has a handler already.
//
// A message is delivered if its handler returns nil before its context ends. After an error or a panic, it is
// retried; see also [Reject] and [Retry]. Handlers run concurrently.
func Handle[Content any](r *Receiver, pattern string, handle func(context.Context, Message[Content]) error) {
	if handle == nil {
		panic("messagehub: nil handler")
	}
	withoutReply := func(ctx context.Context, message Message[Content]) (any, error) {
		return nil, handle(ctx, message)
	}
	r.add(pattern, handler{call: typed(withoutReply), line: registrationLine()})
}

// HandleRequest is like [Handle], for a handler that has a reply: JSON of at most 64 KiB.
func HandleRequest[Content, Reply any](r *Receiver, pattern string, handle func(context.Context, Message[Content]) (Reply, error)) {
	if handle == nil {
		panic("messagehub: nil handler")
	}
	r.add(pattern, handler{call: typed(handle), line: registrationLine()})
}

func typed[Content, Reply any](handle func(context.Context, Message[Content]) (Reply, error)) handlerFunc {
	return func(ctx context.Context, raw rawMessage) (any, error) {
		message := Message[Content]{Envelope: raw.Envelope}
		if err := decodeJSON(raw.Content, &message.Content); err != nil {
			return nil, &UnreadableError{Reason: describeMismatch(err)}
		}

		message.markDroppedReplies()
		reply, err := handle(ctx, message)
		if err != nil {
			return nil, err
		}
		return reply, checkDone(reply)
	}
}

func (r *Receiver) add(pattern string, handler handler) {
	if pattern == "" {
		panic("messagehub: a handler needs a message type, or * for all")
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	for _, route := range r.routes {
		if route.pattern == pattern {
			panic(fmt.Sprintf("messagehub: %q has a handler already", pattern))
		}
	}

	matcher := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$")
	r.routes = append(r.routes, route{pattern, matcher, handler})
}

func (r *Receiver) find(messageType string) handler {
	r.mu.RLock()
	defer r.mu.RUnlock()

	for _, route := range r.routes {
		if route.pattern == messageType {
			return route.handler
		}
	}
	if messageType == testType {
		return builtIn(nil)
	}
	for _, route := range r.routes {
		if route.matcher.MatchString(messageType) {
			return route.handler
		}
	}

	return builtIn(&UnreadableError{Reason: "no handler for the type " + messageType, part: "type"})
}

func builtIn(result error) handler {
	call := func(context.Context, rawMessage) (any, error) { return nil, result }
	return handler{call: call, line: "the middleware", isBuiltIn: true}
}

func (r *Receiver) hasHandlers() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.routes) > 0
}
