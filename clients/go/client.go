// Package messagehub sends and receives messages through Message Hub.
//
// A [Client] calls the hub, with retries and failover. A [Receiver] has a service's handlers: serve it over
// HTTP, or pass it to [Client.Consume]. [HandleOnce] runs a handler in a transaction of the service's
// [Database], and [Outgoing] sends with such a transaction.
//
// The package logs to the default logger of [log/slog].
package messagehub

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

const (
	defaultURL     = "http://127.0.0.1:8200"
	defaultTimeout = 30 * time.Second
	connectTimeout = 3 * time.Second
)

// Config has the settings of a [Client]. Only Service is required.
type Config struct {
	// Service is the name under which the client sends, registers and consumes.
	Service string

	// URL names the nodes, separated by commas. The default is MESSAGE_HUB_URL, or else http://127.0.0.1:8200.
	// With neither an address nor a token, the client calls the `message-hub dev` that this user runs.
	URL string

	// Token is called for each attempt of a call, also concurrently. The default is MESSAGE_HUB_TOKEN, or else the
	// file that MESSAGE_HUB_TOKEN_FILE names.
	Token func(context.Context) (string, error)

	// CAFile has PEM certificates to trust besides the system's. The default is MESSAGE_HUB_CA_FILE.
	CAFile string

	// Timeout limits all attempts of a call together. The default is 30 seconds.
	Timeout time.Duration

	// WrapTransport returns the transport for all requests, such as one that traces them. It gets the
	// client's own, which has the settings above, and can also return another in its place.
	//
	// With it, concurrent sends do not share requests, so that the transport has the context of each.
	WrapTransport func(http.RoundTripper) http.RoundTripper
}

// A Client calls the hub. It is safe for concurrent use, and keeps connections, so create only one.
type Client struct {
	service   string
	nodes     []string
	timeout   time.Duration
	tokens    tokenSource
	transport http.RoundTripper
	isWrapped bool // the transport is the application's
	merger    *merger
	preferred atomic.Int64 // the index of the node that is asked first
}

// NewClient checks the settings. It does not call the hub.
func NewClient(config Config) (*Client, error) {
	if err := checkName("Config.Service", config.Service); err != nil {
		return nil, err
	}
	if config.Timeout < 0 {
		return nil, errors.New("Config.Timeout must not be negative")
	}

	tokens, err := newTokenSource(config.Token)
	if err != nil {
		return nil, err
	}

	urls, proxy := cmp.Or(config.URL, getenv("MESSAGE_HUB_URL")), http.ProxyFromEnvironment
	if dev := newDevDiscovery(config); dev != nil {
		// The token of dev must not pass through a proxy.
		urls, tokens, proxy = dev.urls(), dev, nil
	}

	nodes, err := parseNodes(cmp.Or(urls, defaultURL))
	if err != nil {
		return nil, err
	}
	roots, err := loadRoots(cmp.Or(config.CAFile, getenv("MESSAGE_HUB_CA_FILE")))
	if err != nil {
		return nil, err
	}

	// Without ForceAttemptHTTP2, this speaks only HTTP/1.1, where a timeout closes its connection. With HTTP/2,
	// all later requests would go on using a connection whose peer is lost.
	var transport http.RoundTripper = &http.Transport{
		Proxy:               proxy,
		DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:     &tls.Config{RootCAs: roots},
		TLSHandshakeTimeout: connectTimeout,
		MaxIdleConnsPerHost: 100,
		IdleConnTimeout:     30 * time.Second,
		// Compressing received messages would cost the hub and the client a quarter more processor time.
		DisableCompression: true,
	}
	if config.WrapTransport != nil {
		if transport = config.WrapTransport(transport); transport == nil {
			return nil, errors.New("Config.WrapTransport has returned nil")
		}
	}

	client := &Client{
		service:   config.Service,
		nodes:     nodes,
		timeout:   cmp.Or(config.Timeout, defaultTimeout),
		tokens:    tokens,
		transport: transport,
		isWrapped: config.WrapTransport != nil,
	}
	client.merger = newMerger(client.roundTrip)
	return client, nil
}

func parseNodes(list string) ([]string, error) {
	// The text leaves the URL out, because it may have a password.
	invalid := errors.New("each URL of the hub must be http://host:port or https://host:port")

	var nodes []string
	for _, text := range strings.Fields(strings.ReplaceAll(list, ",", " ")) {
		if !strings.Contains(text, "://") {
			text = "http://" + text
		}
		node, err := url.Parse(text)
		if err != nil || node.Host == "" || node.RawQuery != "" || (node.Scheme != "http" && node.Scheme != "https") {
			return nil, invalid
		}

		prefix := strings.TrimSuffix(strings.TrimRight(node.EscapedPath(), "/"), apiPrefix)
		nodes = append(nodes, node.Scheme+"://"+node.Host+prefix)
	}

	if len(nodes) == 0 {
		return nil, invalid
	}
	return nodes, nil
}

// loadRoots returns nil without a file, which stands for the system's certificates.
func loadRoots(path string) (*x509.CertPool, error) {
	if path == "" {
		return nil, nil
	}

	certificates, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA file: %w", err)
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		return nil, fmt.Errorf("cannot read the system's certificates: %w", err)
	}

	if !roots.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("the CA file %s has no PEM certificate", path)
	}
	return roots, nil
}

func getenv(name string) string {
	return trimPadding(os.Getenv(name))
}

// trimPadding removes what env files and editors leave around a value.
func trimPadding(value string) string {
	return strings.Trim(value, " \t\r\n\"'\ufeff")
}
