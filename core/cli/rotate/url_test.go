package rotate_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/protocol/wire"
)

// idle returns a value for Plane.Rotates that reports that no URL rotation is running.
func idle(p *inprocess.Plane, next int64, planes ...string) func(string) wire.MaterialRotation {
	return func(string) wire.MaterialRotation {
		return wire.MaterialRotation{Schema: wire.SchemaMaterialRotation, Kind: wire.MaterialURL, State: wire.RotationIdle, Version: 1,
			NextVersion: next, PlaneURLs: append(planes, p.URL), Value: p.URL}
	}
}

// If fleet signed whatever version the plane asked for, a compromised plane could ask for the highest possible one.
// Machines would then refuse every later statement.
func TestFleetSignsNoExcessiveVersion(t *testing.T) { // R26
	p := inprocess.NewPlane(t)
	p.Rotates = idle(p, 1<<30)
	if _, errOut, exit := p.Run("rotate", "url", "--to", "https://new.example"); exit != 9 || !strings.Contains(errOut, "version 1073741824") {
		t.Errorf(`rotate url --to https://new.example: got exit %v, stderr %q; want exit 9 and stderr containing "version 1073741824"`, exit, errOut)
	}
}

// A compromised plane could report the URL of another plane as one of its own. If the machines of that plane have the
// same signers, they would accept the statement too.
func TestFleetSignsOnlyKnownURLs(t *testing.T) { // R26
	p := inprocess.NewPlane(t)
	p.Rotates = idle(p, 2, "https://other.example", "https://new.example")
	to := []string{"rotate", "url", "--to", "https://new.example"}
	_, errOut, exit := p.Run(to...)
	if exit != 9 || !strings.Contains(errOut, "does not know: https://other.example\n") ||
		!strings.Contains(errOut, "fleet rotate url --to https://new.example --also https://other.example\n") {
		t.Error(exit, errOut)
	}

	// signs checks that fleet gets as far as signing. The test has no key, so signing fails.
	signs := func(args ...string) {
		t.Helper()
		if _, errOut, _ := p.Run(args...); !strings.Contains(errOut, "was not signed") {
			t.Errorf(`Run: got args %v, stderr %q; want stderr containing "was not signed"`, args, errOut)
		}
	}

	signs(append(to, "--also", "https://OTHER.example/")...)
	if err := p.State().RecordURLs(t.Context(), "", "https://other.example"); err != nil {
		t.Fatal(err)
	}
	signs(to...)
}

// fleet sends the token of the login session to the plane's new URL, so it uses that URL only if the person has typed
// or signed it.
func TestFleetUsesOnlyNamedURL(t *testing.T) { // R26
	p := inprocess.NewPlane(t)
	var asked atomic.Int32
	other := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) }))
	defer other.Close()

	r := inprocess.SampleRotation()
	r.Kind, r.Step, r.Value, r.ToValue = wire.MaterialURL, wire.StepWiden, p.URL, other.URL
	p.Rotates = func(action string) wire.MaterialRotation {
		if action == wire.RotationLeave {
			r.State, r.Step, r.Value = wire.RotationDone, "", other.URL
		}
		return r
	}

	for _, timeout := range []string{"1ns", "1s"} { // only the second leaves time for a request
		_, errOut, exit := p.Run("rotate", "url", "--resume", "--timeout", timeout)
		if exit != 8 || asked.Load() != 0 || !strings.Contains(errOut, "fleet rotate url --to "+other.URL) {
			t.Errorf("rotate url --resume --timeout %s: got exit %v, %v, stderr %q; want exit 8, no request to the other URL and a hint with --to",
				timeout, exit, asked.Load(), errOut)
		}
	}

	_, errOut, exit := p.Run("rotate", "url", "--resume", "--leave", "web-1")
	if url := p.State().URL(); exit != 0 || url != p.URL || !strings.Contains(errOut, "fleet login "+other.URL) {
		t.Errorf("rotate url --resume --leave: got exit %v, url %v, stderr %q; want exit 0, an unchanged URL and a hint to log in", exit, url, errOut)
	}

	if err := p.State().RecordURLs(t.Context(), other.URL); err != nil {
		t.Fatal(err)
	}

	r.State, r.Step = wire.RotationRunning, wire.StepRoll
	_, errOut, exit = p.Run("rotate", "url", "--resume", "--leave", "web-1")
	if url := p.State().URL(); exit != 0 || url != other.URL {
		t.Errorf("rotate url --resume --leave: got exit %v, url %v, stderr %q; want exit 0 and url %v", exit, url, errOut, other.URL)
	}
}

func TestLaterCommandFinishesRotationToTypedURLOnly(t *testing.T) { // R26
	const typed = "https://127.0.0.1:1"
	for _, c := range []struct {
		name, state, value string
		age                time.Duration
		moves              bool
		requests           int32 // of three commands
	}{
		{name: "finished", state: wire.RotationDone, value: typed, moves: true, requests: 1},
		{name: "the plane names another URL", state: wire.RotationDone, value: "https://127.0.0.1:2", requests: 1},
		{name: "aborted", state: wire.RotationAborted, requests: 1},
		{name: "abandoned", state: wire.RotationRunning, age: 24 * time.Hour, requests: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := inprocess.NewPlane(t)
			r := inprocess.SampleRotation()
			r.Kind, r.Step, r.Value, r.ToValue = wire.MaterialURL, wire.StepRoll, p.URL, typed
			var requests atomic.Int32
			p.Rotates = func(string) wire.MaterialRotation {
				requests.Add(1)
				return r
			}
			if _, errOut, exit := p.Run("rotate", "url", "--to", typed, "--timeout", "1ns"); exit != 8 {
				t.Fatalf("got exit %d, want 8: %s", exit, errOut)
			}

			all, _ := p.State().PendingRotations()
			pending := all[wire.MaterialURL]
			pending.BegunAt = pending.BegunAt.Add(-c.age)
			if err := p.State().SetPendingRotation(t.Context(), wire.MaterialURL, pending); err != nil {
				t.Fatal(err)
			}

			r.State, r.Value = c.state, c.value
			requests.Store(0)
			for range 3 {
				p.Run("token", "ls")
			}
			if url := p.State().URL(); (url == typed) != c.moves || (!c.moves && url != p.URL) || requests.Load() != c.requests {
				t.Errorf("got the URL %s after %d requests, want %+v", url, requests.Load(), c)
			}
		})
	}
}
