// Package token manages the tokens of agentd's API. It stores only their digests, and only
// in memory, so all tokens become invalid when agentd exits. It knows nothing about sockets.
package token

import (
	"reflect"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// defaultLifetime applies if the client requests no lifetime. MaxLifetime is the longest lifetime
// that a client can request.
const (
	defaultLifetime = 12 * time.Hour
	MaxLifetime     = 7 * 24 * time.Hour
)

// maxTokens limits the number of tokens. At the limit, a new token replaces the one that
// expires first.
const maxTokens = 512

// Set is the set of valid tokens. It is safe for concurrent use.
type Set struct {
	mu      sync.Mutex
	entries []entry
}

type entry struct {
	digest    secret.Digest
	expiresAt time.Time
	Grant
}

// Grant holds the scope and the login environment of a token.
type Grant struct {
	Workspace      string            // the workspace to which the token is limited, or "" for no limit
	LoginEnv       *wire.SSHLoginEnv // may be nil; read-only
	RelaySessionID string            // the session of the relay over which the token was created, or ""
	MintedBy       wire.Actor
}

// Mint creates a token with the given lifetime. If `lifetime` is 0, it uses defaultLifetime.
func (s *Set) Mint(lifetime time.Duration, g Grant) (secret.Text, time.Time) {
	if lifetime <= 0 {
		lifetime = defaultLifetime
	}

	t := secret.New("fa_")
	now := time.Now()
	e := entry{t.Digest(), now.Add(min(lifetime, MaxLifetime)), g}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.pruneExpired(now)
	if len(s.entries) >= maxTokens {
		first := 0
		for i := range s.entries {
			if s.entries[i].expiresAt.Before(s.entries[first].expiresAt) {
				first = i
			}
		}
		s.entries = append(s.entries[:first], s.entries[first+1:]...)
	}

	if i := slices.IndexFunc(s.entries, func(o entry) bool { return reflect.DeepEqual(o.LoginEnv, e.LoginEnv) }); i >= 0 {
		e.LoginEnv = s.entries[i].LoginEnv // most tokens have identical login environments, so share one copy
	}

	s.entries = append(s.entries, e)
	return t, e.expiresAt
}

func (s *Set) pruneExpired(now time.Time) {
	kept := s.entries[:0]
	for _, e := range s.entries {
		if now.Before(e.expiresAt) {
			kept = append(kept, e)
		}
	}
	clear(s.entries[len(kept):])
	s.entries = kept
}

// Check reports whether the token is valid, and returns its grant. It always compares all stored digests, so
// that timing reveals nothing (R24).
func (s *Set) Check(t secret.Text) (g Grant, valid bool) {
	d := t.Digest()
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pruneExpired(time.Now())
	digests := make([]secret.Digest, len(s.entries))
	for i := range s.entries {
		digests[i] = s.entries[i].digest
	}

	if i := secret.Match(d, digests...); i >= 0 && !t.Empty() {
		return s.entries[i].Grant, true
	}

	return Grant{}, false
}

// RevokeForWorkspace revokes all tokens that are limited to the workspace `scope`.
func (s *Set) RevokeForWorkspace(scope string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.Workspace == scope })
}

// RevokeAll revokes all tokens and returns how many there were.
func (s *Set) RevokeAll() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.entries)
	clear(s.entries)
	s.entries = nil
	return n
}
