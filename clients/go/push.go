package messagehub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"strconv"
	"strings"
)

const maxPushBytes = 4 << 20

// ServeHTTP handles a pushed message at any path. A call with a wrong signature gets 401, and runs no handler.
func (r *Receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	// If the hub stops waiting, the handler still finishes, and the next attempt gets its reply.
	ctx := context.WithoutCancel(request.Context())

	message, err := r.readPush(request.Header, http.MaxBytesReader(w, request.Body, maxPushBytes))
	if err != nil {
		slog.WarnContext(ctx, "refused a call", "error", err)
		err = writeReason(w, refusalStatus(err), err.Error())
	} else {
		result, _ := r.run(ctx, message, nil)
		err = writeOutcome(w, result)
	}

	if err != nil {
		slog.WarnContext(ctx, "cannot respond to the hub", "error", err)
	}
}

// readPush lets only what is signed decide what the call is about.
func (r *Receiver) readPush(header http.Header, reader io.Reader) (rawMessage, error) {
	body, err := io.ReadAll(reader)
	if err != nil {
		return rawMessage{}, err
	}
	if err := r.keys.verify(header, "Webhook-Signature", body); err != nil {
		return rawMessage{}, err
	}

	id := header.Get("Webhook-Id")
	if strings.Contains(id, ":") || len(body) == 0 {
		return rawMessage{}, errors.New("this receiver takes only messages, and no transactions or check-backs")
	}

	var message rawMessage
	if header.Get("Hub-Signature") != "" {
		event := cloudEventIn(header)
		if err := r.keys.verify(header, "Hub-Signature", event.signedText()); err != nil {
			return rawMessage{}, err
		}
		message.Content = body
		message.Envelope, err = event.envelope()
		// A service can ask for it in quotes.
		if key := strings.Trim(header.Get("Idempotency-Key"), `"`); key != id {
			message.IdempotencyKey = key
		}
	} else {
		err = decodeJSON(body, &message)
		// Content cannot pass for an envelope: its sender did not know the id.
		if message.ID != id {
			return rawMessage{}, fmt.Errorf("%w: Hub-Signature is missing", errUnverified)
		}
	}

	if snoozes := header.Get("Hub-Snoozes"); snoozes != "" && err == nil {
		message.Snoozes, err = strconv.Atoi(snoozes)
	}
	message.Traceparent = cmp.Or(message.Traceparent, header.Get("Traceparent"))
	message.Tracestate = cmp.Or(message.Tracestate, header.Get("Tracestate"))
	return message, err
}

func refusalStatus(err error) int {
	switch {
	case errors.Is(err, errUnverified):
		return http.StatusUnauthorized
	case errors.As(err, new(*http.MaxBytesError)):
		return http.StatusRequestEntityTooLarge
	}
	// A 400 would make a dead letter of a message whose body was only slow to arrive.
	return http.StatusInternalServerError
}

func writeOutcome(w http.ResponseWriter, result outcome) (err error) {
	switch {
	case result.failure != nil:
		err = writeFailure(w, result.failure)
	case result.replyDropped:
		// For a body that is not UTF-8, the hub tells a waiting caller that the reply is missing.
		_, err = w.Write([]byte{0xff})
	case result.reply != nil:
		w.Header().Set("Content-Type", "application/json")
		_, err = w.Write(result.reply)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}

func writeFailure(w http.ResponseWriter, failed *failure) error {
	maps.Copy(w.Header(), failed.header())

	// Unlike a 5xx, none of 409, 423 and 429 counts against the circuit breaker.
	status := http.StatusInternalServerError
	switch {
	case failed.snooze:
		status = http.StatusLocked
		w.Header().Set("Hub-Snooze", strconv.Itoa(*failed.delaySeconds))
	case failed.delaySeconds != nil && *failed.delaySeconds > 0:
		status = http.StatusTooManyRequests
		if failed.onlyThis {
			status = http.StatusLocked
		}
		w.Header().Set("Retry-After", strconv.Itoa(*failed.delaySeconds))
	case failed.kind == kindRetry:
		status = http.StatusConflict
	case failed.kind == kindRejected:
		status = http.StatusUnprocessableEntity
	}
	return writeReason(w, status, failed.storableReason())
}

func writeReason(w http.ResponseWriter, status int, reason string) error {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	return json.NewEncoder(w).Encode(fields{"reason": reason})
}
