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

// fingerprintSearch compares host keys with the fingerprints that a person gave. A server has keys of
// several types but presents one per connection, and a fingerprint does not reveal the key type. After a
// mismatch, fleet therefore connects again and asks for the remaining types.
//
// The invariant (R2): fleet logs in only after the server has signed a key exchange with a key that matches
// the fingerprint. If the server already has a pin, the login uses the pinned key, and the pin is left
// unchanged. The search terminates because each connection either rules out a key type or finds the key.
type fingerprintSearch struct {
	fingerprints []hostkey.FingerprintArg

	mu              sync.Mutex
	stateByServer   map[hostkey.ServerID]searchState
	shouldRetry     bool              // fleet rejected the last connection, but another attempt may succeed
	unmatchedServer *hostkey.ServerID // the server whose keys have not matched so far; nil if there is none
}

type searchState struct {
	triedAlgorithms        []string // the algorithms of the keys that did not match
	fingerprintMatched     bool
	reconnectWithPinnedKey bool // a key matched, but a different key is pinned for the server
}

// dialUntilMatch calls connect repeatedly, until the host keys match the fingerprints or a retry cannot help.
func (s *fingerprintSearch) dialUntilMatch(ctx context.Context, connect func() (*Conn, error)) (*Conn, error) {
	var first error // the first fingerprint mismatch on the current server
	var at *hostkey.ServerID
	for {
		conn, err := connect()
		s.mu.Lock()
		again := s.shouldRetry
		if s.unmatchedServer != at {
			at, first = s.unmatchedServer, err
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
func (s *fingerprintSearch) triedAlgorithms(hostKeyID hostkey.ServerID, pinned bool) []string {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := s.stateByServer[hostKeyID]; !at.fingerprintMatched || !pinned {
		return slices.Clone(at.triedAlgorithms)
	}
	return nil
}

// checkAndRecordKey returns an error if fleet must not log in on a connection that uses this host key.
func (s *fingerprintSearch) checkAndRecordKey(seen hostkey.SeenKey, pinned bool) error {
	if s == nil {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	at := s.stateByServer[seen.HostKeyID]
	_, err := hostkey.CompareFingerprints(s.fingerprints, seen)
	switch algorithms := hostkey.AlgorithmsOfKey(seen.Key); {
	case at.reconnectWithPinnedKey && pinned:
		return nil
	case at.fingerprintMatched || slices.Contains(at.triedAlgorithms, algorithms[0]):
		return err
	case err != nil:
		at.triedAlgorithms = append(at.triedAlgorithms, algorithms...)
		s.shouldRetry, s.unmatchedServer = true, cmp.Or(s.unmatchedServer, &seen.HostKeyID)
	case pinned && len(at.triedAlgorithms) > 0:
		at.fingerprintMatched, at.reconnectWithPinnedKey = true, true
		s.shouldRetry, s.unmatchedServer, err = true, nil, errors.New("fleet must reconnect and verify the pinned host key before it logs in")
	default:
		at.fingerprintMatched, s.unmatchedServer = true, nil
	}

	s.stateByServer[seen.HostKeyID] = at
	return err
}

// jumpKeyReporter ensures that Connector.OnJumpHostKey is called only once per jump host, even if fingerprintSearch reconnects.
type jumpKeyReporter struct {
	report func(seen hostkey.SeenKey, by string, err error)

	mu              sync.Mutex
	reportedServers []hostkey.ServerID
	firstRefusedKey *hostkey.SeenKey // the first key that was refused at the current jump host
}

func (j *jumpKeyReporter) reportOnceOrDefer(seen hostkey.SeenKey, by string, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case err != nil:
		j.firstRefusedKey = cmp.Or(j.firstRefusedKey, &seen)
	case !slices.Contains(j.reportedServers, seen.HostKeyID):
		j.reportedServers, j.firstRefusedKey = append(j.reportedServers, seen.HostKeyID), nil
		j.report(seen, by, nil)
	}
}

// reportRefusedKey reports err for the jump host whose key was refused, if any.
func (j *jumpKeyReporter) reportRefusedKey(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err != nil && j.firstRefusedKey != nil {
		j.report(*j.firstRefusedKey, "", err)
	}
}
