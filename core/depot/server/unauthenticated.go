package server

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// authGracePeriod is how long a connection has to show a token, a signature or the name of an object.
	authGracePeriod = 3 * time.Second
	// maxPastGrace is how many connections may take longer, as they do on a slow connection. The nginx of Debian passes on about
	// 380 connections for each processor, and the plane needs most of them.
	maxPastGrace = 96
	// maxUnverifiedBytes limits, in bytes, all bodies whose signatures the depot has yet to verify.
	maxUnverifiedBytes = 2 * maxSignedRequestBytes
)

// unauthenticatedConns limits what callers cost until the depot knows them (R19). At each limit, the connection that has
// used it for the longest time is closed. Refusing the newest one would let a few idle connections lock everybody out. The
// zero value is ready, and is safe for concurrent use.
type unauthenticatedConns struct {
	mu          sync.Mutex
	graceTimers map[net.Conn]*time.Timer // the timer adds the connection to lingering
	pastGrace   []net.Conn               // the oldest first
	bodies      []*unverifiedBodyCounter // likewise

	decodeMu sync.Mutex // only one large body is in memory
}

type connKey struct{}

// trackConn is an http.Server.ConnContext.
func (u *unauthenticatedConns) trackConn(ctx context.Context, conn net.Conn) context.Context {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.graceTimers == nil {
		u.graceTimers = map[net.Conn]*time.Timer{}
	}
	u.graceTimers[conn] = time.AfterFunc(authGracePeriod, func() { u.markPastGrace(conn) })
	return context.WithValue(ctx, connKey{}, conn)
}

// connOf returns nil for a request without a connection.
func connOf(r *http.Request) net.Conn {
	conn, _ := r.Context().Value(connKey{}).(net.Conn)
	return conn
}

func (u *unauthenticatedConns) markPastGrace(conn net.Conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.graceTimers[conn] == nil {
		return
	}
	u.pastGrace = append(u.pastGrace, conn)
	if len(u.pastGrace) > maxPastGrace {
		closeRawConn(u.pastGrace[0])
		u.pastGrace = slices.Delete(u.pastGrace, 0, 1)
	}
}

// closeRawConn does not wait to say goodbye in TLS.
func closeRawConn(conn net.Conn) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if conn != nil {
		conn.Close()
	}
}

// onConnState is an http.Server.ConnState.
func (u *unauthenticatedConns) onConnState(conn net.Conn, state http.ConnState) {
	if state == http.StateClosed || state == http.StateHijacked {
		u.untrackConn(conn)
	}
}

// markAuthenticated exempts the caller from the limits, for as long as its connection lasts.
func (u *unauthenticatedConns) markAuthenticated(r *http.Request) { u.untrackConn(connOf(r)) }

func (u *unauthenticatedConns) untrackConn(conn net.Conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if timer := u.graceTimers[conn]; timer != nil {
		timer.Stop()
		delete(u.graceTimers, conn)
		u.pastGrace = slices.DeleteFunc(u.pastGrace, func(c net.Conn) bool { return c == conn })
	}
}

// unverifiedBodyCounter counts the bytes that are written to it.
type unverifiedBodyCounter struct {
	tracker *unauthenticatedConns
	conn    net.Conn
	file    *os.File
	size    int
}

func (b *unverifiedBodyCounter) Write(p []byte) (int, error) {
	s := b.tracker
	s.mu.Lock()
	defer s.mu.Unlock()

	b.size += len(p)
	total := 0
	for _, other := range s.bodies {
		total += other.size
	}

	for total > maxUnverifiedBytes {
		total -= s.bodies[0].size
		closeRawConn(s.bodies[0].conn)
		s.bodies[0].file.Truncate(0) // its request may be waiting for its turn
		s.bodies = slices.Delete(s.bodies, 0, 1)
	}

	if !slices.Contains(s.bodies, b) {
		return 0, errCutOff
	}

	return len(p), nil
}

// trackBody returns a writer that counts for maxUnverifiedBytes, until release() is called.
func (u *unauthenticatedConns) trackBody(r *http.Request, file *os.File) (_ io.Writer, release func()) {
	b := &unverifiedBodyCounter{tracker: u, conn: connOf(r), file: file}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.bodies = append(u.bodies, b)
	return b, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.bodies = slices.DeleteFunc(u.bodies, func(other *unverifiedBodyCounter) bool { return other == b })
	}
}

// readVerifiedTeamRequest is verifyMemberListRequest for the body of a request. The signature follows the text, so a large
// body waits on the disk until it is complete.
func (s *Server) readVerifiedTeamRequest(r *http.Request) (request depot.MemberListRequest, signer string, err error) {
	body := io.LimitReader(r.Body, maxSignedRequestBytes)
	if r.ContentLength < 0 || r.ContentLength > maxReservationRequest {
		file, err := os.CreateTemp(s.slotStore.incomingDir, "")
		if err != nil {
			return request, "", err
		}
		defer os.Remove(file.Name())
		defer file.Close()

		counter, release := s.unauthenticatedConns.trackBody(r, file)
		defer release()

		size, err := io.Copy(io.MultiWriter(counter, file), body)
		if wire.IsDiskFull(err) {
			return request, "", s.refusalForPut(err)
		}
		if err != nil {
			return request, "", errCutOff
		}

		body = io.NewSectionReader(file, 0, size)
		s.unauthenticatedConns.decodeMu.Lock()
		defer s.unauthenticatedConns.decodeMu.Unlock()
	}

	var signed depot.SignedRequest
	if json.NewDecoder(body).Decode(&signed) != nil {
		return request, "", errNotValid
	}

	if request, signer, err = s.verifyMemberListRequest(signed); err != nil {
		return request, "", err
	}

	s.unauthenticatedConns.markAuthenticated(r)
	return request, signer, nil
}
