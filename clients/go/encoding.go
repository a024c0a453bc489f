package messagehub

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
)

// encodeJSON leaves <, > and & alone. Escaped, each would count six times against the hub's size limits.
func encodeJSON(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)

	err := encoder.Encode(value)
	return bytes.TrimSpace(buffer.Bytes()), err
}

// decodeJSON reads an untyped number as a json.Number, because a float64 would round a large id.
func decodeJSON(data []byte, value any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder.Decode(value)
}

// readBody allocates once if the length is known. io.ReadAll would copy a large body five times as it grows.
func readBody(reader io.Reader, length int64) ([]byte, error) {
	const maxTrustedLength = 16 << 20

	buffer := bytes.NewBuffer(make([]byte, 0, min(max(length, 0), maxTrustedLength)+bytes.MinRead))
	_, err := buffer.ReadFrom(reader)
	return buffer.Bytes(), err
}

// canonicalJSON sorts the fields of all objects, so that their order does not make two values differ.
func canonicalJSON(value any) ([]byte, error) {
	encoded, err := encodeJSON(value)
	if err != nil {
		return nil, err
	}

	var untyped any
	if err := decodeJSON(encoded, &untyped); err != nil {
		return nil, err
	}
	return encodeJSON(untyped)
}

// nestingDepth counts the levels of arrays and objects in valid JSON.
func nestingDepth(encoded []byte) int {
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()

	var depth, deepest int
	for token, err := decoder.Token(); err == nil; token, err = decoder.Token() {
		switch token {
		case json.Delim('['), json.Delim('{'):
			depth++
		case json.Delim(']'), json.Delim('}'):
			depth--
		}
		deepest = max(deepest, depth)
	}
	return deepest
}

// escapeKey encodes an idempotency key for its header. All SDKs do it alike, so that a key is the same in each.
func escapeKey(key string) string {
	var escaped strings.Builder
	for _, char := range []byte(key) {
		if char <= ' ' || char > '~' || strings.IndexByte("\"%<>[\\]^`{|}", char) >= 0 {
			fmt.Fprintf(&escaped, "%%%02X", char)
		} else {
			escaped.WriteByte(char)
		}
	}
	return escaped.String()
}

func isPrintableASCII(text string) bool {
	return !strings.ContainsFunc(text, func(char rune) bool { return char < ' ' || char > '~' })
}

// seconds rounds up, so that nothing happens earlier than its caller has asked for.
func seconds(duration time.Duration) int {
	whole := int(duration / time.Second)
	if duration%time.Second > 0 {
		whole++
	}
	return whole
}
