package messagehub

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const apiPrefix = "/api/v1"

var testRoute = regexp.MustCompile(`^/services/[^/]+/test$`)

// Call makes any call of the REST API that responds with JSON or with nothing. The path is below /api/v1, and
// can have a query. The response is decoded into result. Both body and result can be nil.
//
// The only option that applies is [WithIdempotencyKey].
func (c *Client) Call(ctx context.Context, method, path string, body, result any, options ...Option) error {
	target, err := url.ParseRequestURI(path)
	if err != nil || !strings.HasPrefix(path, "/") {
		return notAccepted(fmt.Errorf("the path must look like /messages?limit=1, not %q", path))
	}

	call, err := newCall(method, path, body)
	if err := errors.Join(err, call.takeKey(options)); err != nil {
		return notAccepted(err)
	}

	if wait, err := strconv.Atoi(target.Query().Get("wait")); err == nil && wait > 0 {
		call.wait = time.Duration(wait) * time.Second
	}
	return c.do(ctx, call, result)
}

// A call is what all attempts share, so each has the same idempotency key and the same bytes.
type call struct {
	method string
	path   string
	body   []byte
	key    string
	header http.Header

	hasOwnKey bool // the caller has passed the key
	isSend    bool // it is a Send or a Publish

	wait    time.Duration // for how long a node may wait before it responds
	timeout time.Duration // for all attempts; by default, the client's timeout and wait
}

func newCall(method, path string, body any) (call, error) {
	made := call{method: method, path: path, key: newKey()}
	if body == nil {
		return made, nil
	}

	var err error
	made.body, err = encodeJSON(body)
	return made, err
}

// newPost makes a call without a body if that has no fields.
func newPost(path string, body fields, options []Option) (made call, err error) {
	if len(body) == 0 {
		made, err = newCall(http.MethodPost, path, nil)
	} else {
		made, err = newCall(http.MethodPost, path, body)
	}
	err = errors.Join(err, made.takeKey(options))
	return made, err
}

// takeKey refuses all options but the idempotency key.
func (c *call) takeKey(options []Option) error {
	set := fieldsOf(options)
	if !set.hasOnly("idempotency_key") {
		return errors.New("the only option of this call is WithIdempotencyKey")
	}

	err := set.check()
	c.key, c.hasOwnKey = set.takeKey()
	return err
}

// newKey begins with the time, which keeps the hub's index of keys compact.
func newKey() string {
	return fmt.Sprintf("%012x-%s", time.Now().UnixMilli(), rand.Text()[:16])
}

// isIdempotent is false where the hub remembers no key: for a test message, and a transfer to whichever node.
func (c call) isIdempotent() bool {
	route, _, _ := strings.Cut(c.path, "?")
	if route == "/cluster/transfer-leader" {
		var transfer struct{ To any }
		return decodeJSON(c.body, &transfer) == nil && transfer.To != nil
	}
	return !testRoute.MatchString(route)
}

// isMergeable reports whether the call may share a request with others.
func (c call) isMergeable() bool {
	return c.isSend && len(c.body) <= maxMergeableBytes
}

// maySend reports whether the call can create messages that inherit from a handler's message.
func (c call) maySend() bool {
	return c.method == http.MethodPost && (strings.HasPrefix(c.path, "/messages") ||
		strings.HasPrefix(c.path, "/transactions") || strings.HasPrefix(c.path, "/sagas"))
}
