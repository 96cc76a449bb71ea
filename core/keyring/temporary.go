package keyring

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/secret"
)

// TemporaryUntil reports whether the key that Open would choose for a first login may be replaced together with its
// certificate. If the key is in an ssh-agent with an expiring certificate, and in no key file, it returns the time of
// expiry. Otherwise it returns the zero time.
func (s *Source) TemporaryUntil(c *command.Call) time.Time {
	if s.path != "" && s.File() == "" { // a pipe, which only Open may read
		return time.Time{}
	}
	if s.hasPrivateKey() {
		return time.Time{}
	}

	keys := openKeyring(c)
	defer keys.close()
	key, err := s.openIn(keys, nil)
	inAgent, isInAgent := key.(agentKey)
	if err != nil || !isInAgent { // Open reports the error
		return time.Time{}
	}

	fingerprint := ssh.FingerprintSHA256(inAgent.public)
	expiry := keys.expiries[fingerprint]
	if expiry.IsZero() {
		return expiry
	}

	keys.addConfigured()
	holdsKey := func(path string) bool {
		file := NewSource("", path)
		return file.hasPrivateKey() && file.Fingerprint() == fingerprint
	}
	if slices.ContainsFunc(keys.files, holdsKey) || holdsKey(strings.TrimSuffix(s.path, ".pub")) {
		return time.Time{}
	}
	return expiry
}

func (s *Source) hasPrivateKey() bool {
	if s.read == nil {
		return false
	}
	text, err := s.read()
	return err == nil && secret.IsIn(string(text))
}
