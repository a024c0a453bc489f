package messagehub

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode/utf16"
)

type tokenSource interface {
	// token is for a request to this node. It is empty for a hub without authentication.
	token(ctx context.Context, node string) (string, error)
}

func newTokenSource(custom tokenFunc) (tokenSource, error) {
	if custom != nil {
		return custom, nil
	}

	text, path := getenv("MESSAGE_HUB_TOKEN"), getenv("MESSAGE_HUB_TOKEN_FILE")
	if text != "" || path == "" {
		token, err := parseToken(text)
		return fixedToken(token), err
	}

	// Links stay unresolved, because Kubernetes renews a file by replacing one.
	path, err := filepath.Abs(path)
	return &tokenFile{path: path}, err
}

func parseToken(text string) (string, error) {
	token := strings.TrimPrefix(trimPadding(text), "Bearer ")
	if strings.Contains(token, " ") || !isPrintableASCII(token) {
		return "", errors.New("the token has a space, a line break or a non-ASCII character: copy it again")
	}
	return token, nil
}

type fixedToken string

func (t fixedToken) token(context.Context, string) (string, error) {
	return string(t), nil
}

type tokenFunc func(context.Context) (string, error)

func (f tokenFunc) token(ctx context.Context, _ string) (string, error) {
	text, err := f(ctx)
	if err != nil {
		return "", fmt.Errorf("the token function failed: %w", err)
	}
	return parseToken(text)
}

// A tokenFile is renewed by another program.
type tokenFile struct {
	path string

	mu     sync.Mutex
	last   string
	warned bool
}

// token returns the last token if the file is missing or empty, as it can be during a renewal.
func (f *tokenFile) token(context.Context, string) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	token, err := f.read()
	switch {
	case err == nil:
		f.last, f.warned = token, false
	case f.last == "":
		return "", fmt.Errorf("cannot read MESSAGE_HUB_TOKEN_FILE %s: %w", f.path, err)
	case !f.warned:
		slog.Warn("cannot read MESSAGE_HUB_TOKEN_FILE; using the last token", "path", f.path, "error", err)
		f.warned = true
	}
	return f.last, nil
}

func (f *tokenFile) read() (string, error) {
	data, err := os.ReadFile(f.path)
	if err != nil {
		return "", err
	}

	token, err := parseToken(decodeText(data))
	if err == nil && token == "" {
		return "", errors.New("the file is empty")
	}
	return token, err
}

// decodeText also reads UTF-16, which Windows PowerShell writes.
func decodeText(data []byte) string {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return string(data)
	}

	units := make([]uint16, len(data)/2)
	for i := range units {
		units[i] = order.Uint16(data[2*i:])
	}
	return string(utf16.Decode(units))
}
