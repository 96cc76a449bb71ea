package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"regexp"
	"time"

	"fleet.example/fleet/core/depot"
)

// placeNamePattern matches the names that depot.RelayReservation chooses.
var placeNamePattern = regexp.MustCompile(`^[A-Z2-7]{26}$`)

const upgradeResponse = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + depot.UpgradeRelay + "\r\n\r\n"

// serveRelay lets a party wait at its place, and joins it with the other party.
func (s *Server) serveRelay(w http.ResponseWriter, r *http.Request) error {
	name, party := r.PathValue("place"), depot.RelayParty(r.PathValue("party"))
	isKnownParty := party == depot.PartyPerson || party == depot.PartyMachine
	if !placeNamePattern.MatchString(name) || !isKnownParty || r.Header.Get("Upgrade") != depot.UpgradeRelay {
		return refusal{http.StatusBadRequest, "the request is not valid"}
	}

	terms, err := s.authorizeReservationToken(r, depot.RelayTokenScope(name, party))
	if err == nil {
		err = s.checkRestoreAccess(terms.SignerFingerprint)
	}
	if err != nil {
		return err
	}

	keys, err := s.authorizedKeys()
	if err != nil {
		return err
	}
	if !mayRelay(keys, terms.SignerFingerprint) { // the tokens can come from any reservation
		return errNoRelay
	}

	stream := &relayStream{party: party}
	if err := s.relayPlaces.addStream(placeKey{name, terms.SignerFingerprint}, terms.ExpiresAt, stream); err != nil {
		return err
	}
	defer s.relayPlaces.removeStream(stream)

	conn, _, err := http.NewResponseController(w).Hijack() // a party sends nothing before it is joined
	if err != nil {
		return err
	}
	defer conn.Close()

	if writeWithTimeout(conn, []byte(upgradeResponse)) == nil {
		s.relayPlaces.pairAndRelay(stream, conn)
	}

	return nil
}

func writeWithTimeout(conn net.Conn, data []byte) error {
	conn.SetWriteDeadline(time.Now().Add(streamIdleTimeout))
	_, err := conn.Write(data)
	return err
}

// cutEndedRelaysLoop cuts the streams whose reservation has expired or whose key was removed. When the context ends, it cuts all
// streams and waits for their requests.
func (s *Server) cutEndedRelaysLoop(ctx context.Context) {
	defer s.relayPlaces.close()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(watchPlacesInterval):
		}

		if s.relayPlaces.isEmpty() {
			continue
		}

		keys, err := s.authorizedKeys()
		s.relayPlaces.closeStreamsIf(func(signer string, until time.Time) bool {
			lostRight := err == nil && !mayRelay(keys, signer)
			return !s.now().Before(until) || lostRight
		})
	}
}

// relayBufferBytes holds one TLS record, which is the most that a read returns.
const relayBufferBytes = 16 << 10

// copyRelay copies one direction of a relay until it fails or is silent for too long. It then ends both directions.
func copyRelay(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	buffer := make([]byte, relayBufferBytes)
	for {
		from.SetReadDeadline(time.Now().Add(streamIdleTimeout))
		n, err := io.ReadAtLeast(from, buffer, 1)
		if err != nil || writeWithTimeout(to, buffer[:n]) != nil {
			return
		}
	}
}
