package messagehub

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// useTokenFile returns the function that writes the file.
func useTokenFile(t *testing.T) func(string) {
	path := filepath.Join(t.TempDir(), "token")
	t.Setenv("MESSAGE_HUB_TOKEN_FILE", path)
	return func(text string) { wantError(t, os.WriteFile(path, []byte(text), 0o600), nil) }
}

func TestEachRequestHasTheLastTokenOfTheFile(t *testing.T) {
	write := useTokenFile(t)
	node := newNode(t, accept)
	client := newClient(t, Config{}, node)

	for i, step := range []struct{ file, token string }{
		{"\ufeff first\r\n", "first"},
		{"second", "second"},
		{"", "second"},
		{"\xff\xfel\x00e\x00\n\x00", "le"},
		{"\xfe\xff\x00b\x00e", "be"},
	} {
		write(step.file)
		wantError(t, send(t, client), nil)
		wantEqual(t, "header", node.requests()[i].header.Get("Authorization"), "Bearer "+step.token)
	}
}

func TestATokenInTheEnvironmentGoesBeforeTheFile(t *testing.T) {
	useTokenFile(t)("file")
	t.Setenv("MESSAGE_HUB_TOKEN", "variable")
	node := newNode(t, accept)

	wantError(t, send(t, newClient(t, Config{}, node)), nil)

	wantEqual(t, "header", node.requests()[0].header.Get("Authorization"), "Bearer variable")
}

func TestATokenFunctionThatFailsIsRetried(t *testing.T) {
	calls := 0
	client := newClient(t, Config{Token: func(context.Context) (string, error) {
		if calls++; calls == 1 {
			return "", fs.ErrClosed
		}
		return "token", nil
	}}, newNode(t, accept))

	wantError(t, send(t, client), nil)
	wantEqual(t, "calls", calls, 2)
}

func TestAConsumerFailsAtOnceWithoutItsTokenFile(t *testing.T) {
	useTokenFile(t)

	err := await(t, consume(t.Context(), newClient(t, Config{}, newNode(t, accept)), newReceiver(t, succeed)))

	wantError(t, err, ErrNotAccepted)
	wantError(t, err, fs.ErrNotExist)
}
