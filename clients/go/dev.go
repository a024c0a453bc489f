package messagehub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

var errDevStarting = errors.New("`message-hub dev` is still starting")

// A devDiscovery finds the `message-hub dev` that this user runs, for a client without an address and a
// token. It reads the files of dev for each request: once that has ended, another program may have its ports.
type devDiscovery struct {
	file, pipe string
}

type devHub struct {
	URLs  []string `json:"urls"`
	Token string   `json:"token"`
}

// newDevDiscovery returns nil if a setting names a hub or a token, or if the user has no home folder.
func newDevDiscovery(config Config) *devDiscovery {
	variables := []string{"MESSAGE_HUB_URL", "MESSAGE_HUB_CONTEXT", "MESSAGE_HUB_TOKEN", "MESSAGE_HUB_TOKEN_FILE"}
	isSet := func(name string) bool { return getenv(name) != "" }
	if config.URL != "" || config.Token != nil || slices.ContainsFunc(variables, isSet) {
		return nil
	}

	// Not os.UserConfigDir, which names another folder on macOS than dev does.
	folder := os.Getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(folder) {
		home := os.Getenv("HOME")
		if home == "" {
			return nil
		}
		folder = filepath.Join(home, ".config")
	}

	folder = filepath.Join(folder, "message-hub")
	return &devDiscovery{file: filepath.Join(folder, "dev.json"), pipe: filepath.Join(folder, "dev.pipe")}
}

// urls is empty unless a dev is ready.
func (d *devDiscovery) urls() string {
	// token returns the error for each request, which is retried.
	hub, _ := d.read()
	return strings.Join(hub.URLs, ",")
}

// token is empty unless the node belongs to a running dev. It fails while one is starting.
func (d *devDiscovery) token(_ context.Context, node string) (string, error) {
	hub, err := d.read()
	if err != nil || !slices.Contains(hub.URLs, node) {
		return "", err
	}
	return hub.Token, nil
}

// explain adds to the cause of a failed call that dev has left its file behind, if that may be the reason.
func (d *devDiscovery) explain(cause error) error {
	problem := problemIn(cause)
	lacksHubOrToken := cause != nil && (problem.Code == "" || problem.Status == 401)
	if _, err := os.Stat(d.file); err != nil || !lacksHubOrToken || d.isRunning() {
		return cause
	}
	return fmt.Errorf("%w; start `message-hub dev` again: it has ended, so %s was ignored", cause, d.file)
}

func (d *devDiscovery) read() (devHub, error) {
	if !d.isRunning() {
		return devHub{}, nil
	}

	data, err := os.ReadFile(d.file)
	if errors.Is(err, fs.ErrNotExist) {
		return devHub{}, errDevStarting
	}
	if err != nil {
		return devHub{}, err
	}

	var hub devHub
	if err := json.Unmarshal(data, &hub); err != nil {
		return devHub{}, fmt.Errorf("cannot read %s: %w", d.file, err)
	}
	return hub, nil
}

// isRunning uses that dev is the reader of the pipe, which opens for writing only while it has one.
func (d *devDiscovery) isRunning() bool {
	pipe, err := os.OpenFile(d.pipe, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	pipe.Close()
	return true
}
