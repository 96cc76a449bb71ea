//go:build integration

package swarm

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

// gated creates a plane with a gate token and n machines that have it.
func gated(t *testing.T, n int, interval time.Duration) (p *Plane, file string) {
	t.Helper()
	ctx := t.Context()
	dir := t.TempDir()
	binary, err := Build(ctx, dir, "planed")
	if err != nil {
		t.Fatal(err)
	}

	file = filepath.Join(dir, "gate")
	if out, err := exec.CommandContext(ctx, binary, "gate", "new", file).CombinedOutput(); err != nil {
		t.Fatalf("cannot create a gate token: %s", out)
	}

	p, err = Prepare(ctx, binary, filepath.Join(dir, "data"), n, "--test-floor",
		(interval / 5).String(), "--check-interval", interval.String(), "--gate-token-file", file)
	if err != nil {
		t.Fatal(err)
	}

	g := token(t, file)
	for i := range p.machines {
		p.machines[i].GateToken = &g
	}

	return p, file
}

func token(t *testing.T, file string) wire.CredentialGate {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	g, err := wire.ParseGateFile(string(b))
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// checkInWithGate sends a check-in with a gate token and no credential, and returns the status. If the plane accepts the
// gate token, it answers 400, because the request lacks the check-in header.
func checkInWithGate(t *testing.T, p *Plane, gate string) int {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(p.Roots))

	tr := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	defer tr.CloseIdleConnections()

	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.URL+wire.PathCheckIn, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}

	req.Header.Set(wire.HeaderGate, gate)
	resp, err := (&http.Client{Transport: tr}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

// ended returns the result of the rotation, as soon as the rotation has ended.
func ended(t *testing.T, client *planeclient.Client, limit time.Duration) wire.MaterialRotation {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()

	var last wire.MaterialRotation
	for {
		if r, err := client.MaterialRotation(ctx, wire.MaterialGate); err == nil {
			if last.Step != r.Step {
				t.Logf("%s: %d of %d moved", r.Step, r.MachineCounts.Moved, r.MachineCounts.All)
			}
			if last = r; r.State != wire.RotationRunning {
				return r
			}
		}

		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("the rotation did not end: %+v", last)
		}
	}
}

// TestGateRotationLosesNoCheckIn rotates the gate token of many machines. All of them get the
// new token, no check-in fails meanwhile, and the old token is refused in the end.
func TestGateRotationLosesNoCheckIn(t *testing.T) { // R26
	n := swarmSize(t)
	interval := 5 * time.Second
	p, file := gated(t, n, interval)
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer func() { p.Kill() }()
	old := token(t, file)
	s, err := Run(p, 64, interval)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()
	client, err := p.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	await(t, client, n, func(m wire.Machine) bool { return m.Presence == wire.Present })

	began := time.Now()
	failed := s.Failed.Load()
	if _, err := client.UpdateRotation(t.Context(), wire.MaterialGate, wire.RotationRequest{Action: wire.RotationStart}); err != nil {
		t.Fatal(err)
	}

	r := ended(t, client, 5*time.Minute)
	t.Logf("%d machines got the new gate token in %v", n, time.Since(began).Round(time.Millisecond))
	if r.State != wire.RotationDone || r.Version != old.Version+1 || r.RefusalProvedAt == nil || r.MachineCounts.Moved != n {
		t.Errorf("the rotation ended as %+v", r)
	}

	if lost := s.Failed.Load() - failed; lost != 0 {
		t.Errorf("%d checks failed during the rotation", lost)
	}

	for _, m := range s.Machines {
		if st := m.Store.Status(); st.GateVersion != old.Version+1 {
			t.Errorf("%s has version %d of the gate token, want %d", m.ID, st.GateVersion, old.Version+1)
		}
	}

	now := token(t, file)
	if now.Version != old.Version+1 || now.Value == old.Value {
		t.Errorf("the plane's file holds version %d", now.Version)
	}

	if _, err := os.Stat(file + ".secondary"); !os.IsNotExist(err) {
		t.Errorf("the secondary file still exists: %v", err)
	}
	if got := checkInWithGate(t, p, old.Value); got != http.StatusUnauthorized {
		t.Errorf("the retired token gets status %d", got)
	}
	if got := checkInWithGate(t, p, now.Value); got != http.StatusBadRequest {
		t.Errorf("the new token gets status %d", got)
	}
}

// TestGateRotationSurvivesKilledPlane kills the plane after each step of a rotation. The
// rotation ends nevertheless, and every machine has the new token. The tests in
// contrib/test/model kill the plane within the steps.
func TestGateRotationSurvivesKilledPlane(t *testing.T) { // R26
	n := min(swarmSize(t), 200)
	p, file := gated(t, n, time.Second)
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer func() { p.Kill() }()
	old := token(t, file)
	s, err := Run(p, 64, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()
	client, err := p.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	await(t, client, n, func(m wire.Machine) bool { return m.Presence == wire.Present })

	kills, seen := 0, map[string]bool{}
	kill := func() {
		t.Helper()
		kills++
		if err := p.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := p.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	for {
		// If the plane was killed before it stored the request to start, there is no rotation.
		// The request is then sent again.
		r, err := client.MaterialRotation(ctx, wire.MaterialGate)
		// A step can end before a slow test has seen it. Another rotation then repeats the step.
		if err == nil && r.State == wire.RotationDone && r.Version == old.Version+1 && !(seen[wire.StepRoll] && seen[wire.StepProve]) {
			old = token(t, file)
		}
		if err == nil && r.State != wire.RotationRunning && r.State != wire.RotationAborted && r.Version == old.Version {
			r, err = client.UpdateRotation(ctx, wire.MaterialGate, wire.RotationRequest{Action: wire.RotationStart})
		}
		if err == nil && r.State != wire.RotationRunning {
			if r.State != wire.RotationDone || r.Version != old.Version+1 {
				t.Errorf("the rotation ended as %+v", r)
			}
			break
		}
		if err == nil && !seen[r.Step] {
			seen[r.Step] = true
			kill()
		}

		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("the rotation did not end, or the plane was not killed in both roll and prove: %+v, %v", r, seen)
		}
	}

	kill()
	t.Logf("the plane was killed %d times, in the steps %v", kills, seen)
	machines := byID(s) // the plane sees the new token before the machine makes it the current one
	await(t, client, n, func(m wire.Machine) bool {
		return m.Presence == wire.Present && machines[m.ID].Store.Status().GateVersion != old.Version
	})
	for _, m := range s.Machines {
		if st := m.Store.Status(); st.GateVersion != old.Version+1 || st.State != wire.CredentialOK {
			t.Errorf("%s does not have the new gate token: %+v", m.ID, st)
		}
	}

	if got := checkInWithGate(t, p, old.Value); got != http.StatusUnauthorized {
		t.Errorf("the retired token gets status %d", got)
	}
	if got := checkInWithGate(t, p, token(t, file).Value); got != http.StatusBadRequest {
		t.Errorf("the new token gets status %d", got)
	}
}
