package session

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWordsFindSessions(t *testing.T) {
	all := []wire.Session{
		{ID: "s_colleague2", Name: "api", State: wire.SessionRunning},
		{ID: "s_colleague3", Name: "db", State: wire.SessionRunning},
		{ID: "s_rsyncrsync", OwnedByCaller: true, HangUpOnDisconnect: true, State: wire.SessionRunning},
		{ID: "s_endedended", OwnedByCaller: true, Name: "api", State: wire.SessionGone},
		{ID: "s_runningapi", OwnedByCaller: true, Name: "api", State: wire.SessionRunning},
		{ID: "s_newerbuild", OwnedByCaller: true, Name: "build", State: wire.SessionExited},
		{ID: "s_olderbuild", OwnedByCaller: true, Name: "build", State: wire.SessionExited},
	}

	for word, want := range map[string]string{
		"":      "s_runningapi",
		"api":   "s_runningapi",
		"build": "s_newerbuild",
		"db":    "",
		"ap":    "",
		"col":   "",
		"s_o":   "s_olderbuild",
		"s_col": "s_colleague2s_colleague3",
	} {
		got := ""
		for _, s := range matchingSessions(all, word) {
			got += s.ID
		}
		if got != want {
			t.Errorf("%q finds %q, want %q", word, got, want)
		}
	}
}
