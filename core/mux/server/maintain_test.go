package server

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/ssh"
)

func TestSleepIsDetectedByWallClock(t *testing.T) { // R32
	synctest.Test(t, func(t *testing.T) {
		var jump time.Duration
		c := suspendDetector{wallNow: func() time.Time { return time.Now().Add(jump).Round(0) }}
		for _, step := range []struct {
			what  string
			jump  time.Duration
			slept bool
		}{
			{"the first look", 0, false}, {"a quiet tick", 0, false}, {"a clock that is set a little", 3 * time.Second, false},
			{"an hour's sleep", time.Hour, true}, {"the tick after it", 0, false}, {"a clock that is set back", -time.Hour, false},
			{"a short sleep", 11 * time.Second, true},
		} {
			time.Sleep(tickInterval)
			jump += step.jump
			if got := c.slept(); got != step.slept {
				t.Errorf("%s counts as a sleep: %v", step.what, got)
			}
		}
	})
}

func TestOnlyIdleConnectionIsDropped(t *testing.T) {
	longAgo := time.Now().Add(-2 * time.Hour)
	for name, c := range map[string]struct {
		limit time.Duration
		conn  *sharedConn
	}{
		"idle":             {time.Hour, &sharedConn{usedAt: longAgo}},
		"no limit":         {0, &sharedConn{usedAt: longAgo}},
		"within the limit": {3 * time.Hour, &sharedConn{usedAt: longAgo}},
		"client":           {time.Hour, &sharedConn{usedAt: longAgo, clientCount: 1}},
		"background task":  {time.Hour, &sharedConn{usedAt: longAgo, backgroundTasks: 1}},
		"dialing":          {time.Hour, &sharedConn{usedAt: longAgo, dialing: &dialAttempt{cancel: func() {}}}},
	} {
		s := &Server{conns: map[string]*sharedConn{c.conn.routeKey: c.conn}}
		s.IdleTimeout = c.limit
		c.conn.server = s
		s.maintainConn(c.conn, false)
		if dropped := len(s.conns) == 0; dropped != (name == "idle") {
			t.Errorf("%s: got dropped %t", name, dropped)
		}
	}
}

func TestNamesAreRefreshedOnlyAfterCommand(t *testing.T) { // R56
	synctest.Test(t, func(t *testing.T) {
		open := &sharedConn{conn: new(ssh.Conn), agentdStates: map[agentdKey]*agentdState{{plane: "p"}: nil}}
		s := &Server{conns: map[string]*sharedConn{"web": open}}
		var refreshes atomic.Int64
		s.RefreshMachineNames = func(context.Context, string) error {
			refreshes.Add(1)
			return nil
		}
		go s.keepMachineNamesFresh(t.Context())

		for _, step := range []struct {
			name      string
			clients   int
			refreshes bool
		}{{"a shell opens", 1, true}, {"it stays open", 0, false}, {"a command starts", 1, true}, {"it ends", -1, false}} {
			s.addClients(step.clients)
			synctest.Sleep(refreshWindow)
			if n := refreshes.Swap(0); (n >= int64(refreshWindow/refreshInterval)) != step.refreshes || (n > 0) != step.refreshes {
				t.Errorf("%s: got %d refreshes", step.name, n)
			}
		}
	})
}
