package ssh

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
)

// keySearch compares host keys with the fingerprints that a person gave. A server has keys of
// several types but presents one per connection, and a fingerprint does not reveal the key type. After a
// mismatch, fleet therefore connects again and asks for the remaining types.
//
// The invariant (R2): fleet logs in only after the server has signed a key exchange with a key that matches
// the fingerprint. If the server already has a pin, the login uses the pinned key, and the pin is left
// unchanged. The search terminates because each connection either rules out a key type or finds the key.
type keySearch struct {
	fingerprints []hostkey.Fingerprint

	mu          sync.Mutex
	servers     map[hostkey.Server]searchState
	shouldRetry bool            // fleet rejected the last connection, but another attempt may succeed
	unmatched   *hostkey.Server // the server whose keys have not matched so far; nil if there is none
}

type searchState struct {
	triedAlgorithms []string // the algorithms of the keys that did not match
	found           bool
	usePin          bool // a key matched, but a different key is pinned for the server
}

// dial calls connect repeatedly, until the host keys match the fingerprints or a retry cannot help.
func (s *keySearch) dial(ctx context.Context, connect func() (*Conn, error)) (*Conn, error) {
	var first error // the first fingerprint mismatch on the current server
	var at *hostkey.Server
	for {
		conn, err := connect()
		s.mu.Lock()
		again := s.shouldRetry
		if s.unmatched != at {
			at, first = s.unmatched, err
		}
		s.shouldRetry = false
		s.mu.Unlock()

		switch {
		case err == nil || ctx.Err() != nil:
			return conn, err
		case again:
		case at != nil && fault.Of(err).Code != "host_key_revoked":
			return nil, first
		default:
			return nil, err
		}
	}
}

// triedAlgorithms returns the host key algorithms that have already been tried without a match. If the result is not
// empty, fleet offers all remaining algorithms, even to a server with a pin.
func (s *keySearch) triedAlgorithms(hostKeyID hostkey.Server, pinned bool) []string {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := s.servers[hostKeyID]; !at.found || !pinned {
		return slices.Clone(at.triedAlgorithms)
	}
	return nil
}

// check returns an error if fleet must not log in on a connection that uses this host key.
func (s *keySearch) check(seen hostkey.SeenKey, pinned bool) error {
	if s == nil {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	at := s.servers[seen.HostKeyID]
	_, err := hostkey.CompareFingerprints(s.fingerprints, seen)
	switch algorithms := hostkey.AlgorithmsOfKey(seen.Key); {
	case at.usePin && pinned:
		return nil
	case at.found || slices.Contains(at.triedAlgorithms, algorithms[0]):
		return err
	case err != nil:
		at.triedAlgorithms = append(at.triedAlgorithms, algorithms...)
		s.shouldRetry, s.unmatched = true, cmp.Or(s.unmatched, &seen.HostKeyID)
	case pinned && len(at.triedAlgorithms) > 0:
		at.found, at.usePin = true, true
		s.shouldRetry, s.unmatched, err = true, nil, errors.New("fleet must reconnect and verify the pinned host key before it logs in")
	default:
		at.found, s.unmatched = true, nil
	}

	s.servers[seen.HostKeyID] = at
	return err
}

// jumpKeyReporter ensures that Connector.OnJumpKey is called only once per jump host, even if keySearch reconnects.
type jumpKeyReporter struct {
	report func(seen hostkey.SeenKey, by string, err error)

	mu       sync.Mutex
	accepted []hostkey.Server
	refused  *hostkey.SeenKey // the first key that was refused at the current jump host
}

func (j *jumpKeyReporter) add(seen hostkey.SeenKey, by string, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case err != nil:
		j.refused = cmp.Or(j.refused, &seen)
	case !slices.Contains(j.accepted, seen.HostKeyID):
		j.accepted, j.refused = append(j.accepted, seen.HostKeyID), nil
		j.report(seen, by, nil)
	}
}

// finish reports err for the jump host whose key was refused, if any.
func (j *jumpKeyReporter) finish(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err != nil && j.refused != nil {
		j.report(*j.refused, "", err)
	}
}
