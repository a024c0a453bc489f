package messagehub

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	minKeyBytes  = 24
	maxClockSkew = 5 * time.Minute
)

var errUnverified = errors.New("cannot verify the call")

// signingKeys verify signatures as Standard Webhooks defines them.
type signingKeys [][]byte

func parseSecrets(secrets []string) (signingKeys, error) {
	var keys signingKeys
	for _, secret := range secrets {
		encoded := strings.TrimRight(strings.TrimPrefix(trimSecret(secret), "whsec_"), "=")
		key, err := base64.RawStdEncoding.DecodeString(encoded)
		if err != nil || len(key) < minKeyBytes {
			return nil, fmt.Errorf("a signing secret must be base64 of at least %d bytes", minKeyBytes)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// trimSecret also joins the lines into which openssl breaks a long secret.
func trimSecret(secret string) string {
	return strings.Join(strings.Fields(trimPadding(secret)), "")
}

// verify checks that the header with this name signs the call's id, its time and the payload.
func (keys signingKeys) verify(header http.Header, name string, payload []byte) error {
	sentAt, err := strconv.ParseInt(header.Get("Webhook-Timestamp"), 10, 64)
	if err != nil || time.Since(time.Unix(sentAt, 0)).Abs() > maxClockSkew {
		return fmt.Errorf("%w: Webhook-Timestamp is missing, or over five minutes off", errUnverified)
	}

	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "%s.%d.", header.Get("Webhook-Id"), sentAt)
		mac.Write(payload)
		expected := []byte("v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)))

		// During a rotation, the hub signs with each secret.
		for _, signature := range strings.Fields(header.Get(name)) {
			if hmac.Equal([]byte(signature), expected) {
				return nil
			}
		}
	}
	return fmt.Errorf("%w: %s matches none of ReceiverConfig.Secrets", errUnverified, name)
}
