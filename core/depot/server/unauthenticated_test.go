package server

import (
	"net"
	"net/http"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

type watchedConn struct {
	net.Conn
	request *http.Request
	closed  bool
}

func (c *watchedConn) Close() error {
	c.closed = true
	return nil
}

func connect(t *testing.T, s *unauthenticatedConns) *watchedConn {
	c := new(watchedConn)
	c.request = new(http.Request).WithContext(s.trackConn(t.Context(), c))
	return c
}

func TestOldestUnauthenticatedConnectionsAreClosed(t *testing.T) { // R19
	synctest.Test(t, func(t *testing.T) {
		var s unauthenticatedConns
		known := connect(t, &s)
		time.Sleep(2 * authGracePeriod)
		s.markAuthenticated(known.request)

		var all []*watchedConn
		for range 500 {
			all = append(all, connect(t, &s))
			time.Sleep(time.Millisecond)
		}

		synctest.Sleep(authGracePeriod)
		for i, c := range all {
			if known.closed || c.closed != (i < len(all)-maxPastGrace) {
				t.Fatalf("stranger %d is closed: %t; the known caller: %t", i, c.closed, known.closed)
			}
		}
	})
}

func TestUnfinishedBodiesDoNotLockOutMember(t *testing.T) { // R19
	var s unauthenticatedConns
	var all []*watchedConn
	for range 3 {
		c := connect(t, &s)
		defer s.untrackConn(c)
		file, err := os.CreateTemp(t.TempDir(), "")
		must(t, err)
		defer file.Close()
		counter, _ := s.trackBody(c.request, file)
		_, err = counter.Write(make([]byte, maxSignedRequestBytes))
		must(t, err)
		all = append(all, c)
	}

	if !all[0].closed || all[1].closed || all[2].closed {
		t.Errorf("want only the oldest body cut off, got %t, %t, %t", all[0].closed, all[1].closed, all[2].closed)
	}
}
