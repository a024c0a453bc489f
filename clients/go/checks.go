package messagehub

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

const missingUnit = "a time.Duration counts nanoseconds, so multiply a number by time.Second"

const maxContentBytes = 3 << 20

var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,99}$`)

var exclusiveFields = [][2]string{
	{"ordering_key", "delay_seconds"},
	{"ordering_key", "deliver_at"},
	{"delay_seconds", "deliver_at"},
	{"ttl_seconds", "expires_at"},
	{"topic", "keep_reply"},
}

// check refuses fields that no hub accepts. The relay would learn that only after the commit.
func (f fields) check() error {
	for _, pair := range exclusiveFields {
		if f[pair[0]] != nil && f[pair[1]] != nil {
			return fmt.Errorf("%s cannot be combined with %s", pair[0], pair[1])
		}
	}

	for _, field := range []string{"target_service", "sender_service", "topic"} {
		if name, ok := f[field].(string); ok {
			if err := checkName(field, name); err != nil {
				return err
			}
		}
	}

	for _, field := range []string{"message_type", "ordering_key", "tenant", "key"} {
		if text, _ := f[field].(string); strings.ContainsFunc(text, unicode.IsControl) {
			return fmt.Errorf("%s must have no control characters", field)
		}
	}

	metadata, _ := f["metadata"].(map[string]any)
	return errors.Join(
		f.checkText("message_type", 100),
		f.checkText("idempotency_key", 255),
		f.checkText("ordering_key", 128),
		f.checkText("tenant", 128),
		f.checkText("key", 128),
		f.checkRange("priority", 0, 9),
		f.checkRange("max_retries", 0, 100),
		f.checkRange("delay_seconds", 0, 31_536_000),
		f.checkRange("ttl_seconds", 1, 315_360_000),
		f.checkRange("timeout_seconds", 1, 604_800),
		fields(metadata).checkText("correlation_id", 255),
		fields(metadata).checkText("reply_to", 255),
	)
}

func checkContent(content any) error {
	encoded, err := encodeJSON(content)
	if err == nil && len(encoded) > maxContentBytes {
		return errors.New("content is too large: the hub takes up to 1 MiB, or messages.max_content_bytes, " +
			"which is at most 3 MiB")
	}
	return err
}

func checkName(field, name string) error {
	if !validName.MatchString(name) {
		return fmt.Errorf("%s must match %s, but is %q", field, validName, name)
	}
	return nil
}

func (f fields) checkText(field string, most int) error {
	if f[field] == nil {
		return nil
	}

	text, isString := f[field].(string)
	if !isString {
		// A type such as a UUID is a string only in JSON.
		encoded, err := encodeJSON(f[field])
		if err != nil {
			return err
		}
		isString = decodeJSON(encoded, &text) == nil
	}

	switch {
	case !utf8.ValidString(text):
		// JSON has one replacement for all invalid bytes, so different keys would become the same.
		return fmt.Errorf("%s must be UTF-8: encode bytes as hex", field)
	case !isString || text == "" || utf8.RuneCountInString(text) > most:
		return fmt.Errorf("%s must be a string of 1 to %d characters", field, most)
	}
	return nil
}

func (f fields) checkRange(field string, least, most int) error {
	if number, ok := f[field].(int); ok && (number < least || number > most) {
		return fmt.Errorf("%s must be from %d to %d", field, least, most)
	}
	return nil
}
