//go:build integration

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// token returns the content of a gate file: a version and a gate token.
func (w *world) token(file string) wire.CredentialGate {
	w.t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		w.t.Fatal(err)
	}
	g, err := wire.ParseGateFile(string(b))
	if err != nil {
		w.t.Fatal(err)
	}
	return g
}

// checkInWithGate sends a check-in with a gate token and no credential, and returns the HTTP
// status.
func (w *world) checkInWithGate(token string) int {
	w.t.Helper()
	tr := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // the test needs only the status, so it does not verify the server
	defer tr.CloseIdleConnections()

	req, err := http.NewRequestWithContext(w.t.Context(), http.MethodPost, w.url+wire.PathCheckIn, strings.NewReader("{}"))
	if err != nil {
		w.t.Fatal(err)
	}

	req.Header.Set(wire.HeaderGate, token)
	resp, err := (&http.Client{Transport: tr}).Do(req)
	if err != nil {
		w.t.Fatal(err)
	}

	resp.Body.Close()
	return resp.StatusCode
}

// TestGateRotation adds a gate token to a plane that has a machine. It then rotates the
// token while one machine is off and the plane is killed. The machine that was off returns
// by itself.
func TestGateRotation(t *testing.T) { // R26
	t.Parallel()
	w := newWorld(t)
	awake, asleep := w.host(lab.HostSpec{}), w.host(lab.HostSpec{Name: "h2"})
	w.install(awake, "dana", "awake")

	file := w.dir + "/gate"
	w.must("planed", "gate", "new", file)
	w.stopPlane()
	w.args = append(w.args, "--gate-token-file", file)
	w.startPlane()

	holds := func(name string, h *lab.Host, version int64) {
		t.Helper()
		w.poll(fmt.Sprintf("%s to hold version %d", name, version), func() error {
			m := w.show(name)
			if m.Presence != wire.Present {
				return fmt.Errorf("%s is %s", name, m.Presence)
			}
			// Read only the mode and the version. The token stays on the machine.
			got := w.sh(h, "dana", `cd ~/.local/share/fleet-agent/*/ && { stat -c %a gate && cut -d' ' -f1 gate || echo none; } 2>&1 && ls`)
			if !strings.HasPrefix(got, fmt.Sprintf("600\n%d\n", version)) || strings.Contains(got, "gate.next") {
				return fmt.Errorf("%s", got)
			}
			return nil
		})
	}

	holds("awake", awake, 1) // the machine authenticated with its credential and fetched the gate token
	w.install(asleep, "dana", "asleep")
	holds("asleep", asleep, 1) // the install included the gate token
	first := w.token(file)
	if got := w.checkInWithGate("fg_thatisnotthetoken"); got != http.StatusUnauthorized {
		t.Errorf("a check with a wrong gate token gets status %d", got)
	}

	if r := w.run("fleet", "ls", "--presence", "present"); r.exit != 0 || r.err != "" {
		t.Errorf("got %s, want no warning about machines that have caught up", r)
	}

	w.must("fleet", "admit", "unheard", "--out", w.dir+"/admissions")
	w.checkInWithGate("fg_thatisnotthetoken")
	w.fails(0, "wrong gate token", "ls")
	w.must("fleet", "delete", "unheard")

	if err := asleep.PowerOff(t.Context()); err != nil {
		t.Fatal(err)
	}

	w.fails(8, "asleep", "rotate", "gate", "--timeout", "5s")
	w.endPlane(syscall.SIGKILL)
	w.startPlane()
	var doc wire.MaterialRotation

	status := func() error {
		if err := json.Unmarshal([]byte(w.must("fleet", "rotate", "gate", "--status", "--json")), &doc); err != nil {
			return err
		}
		if doc.State != wire.RotationRunning || doc.Step != wire.StepRoll || doc.FromVersion != 1 ||
			doc.ToVersion != 2 || len(doc.Stragglers) != 1 || doc.Stragglers[0].Name != "asleep" {
			return fmt.Errorf("%+v", doc)
		}
		return nil
	}

	w.poll("the plane to name the only straggler", status)
	if a, b := w.checkInWithGate(first.Value), w.checkInWithGate(w.token(file+".secondary").Value); a != http.StatusBadRequest || b != http.StatusBadRequest {
		t.Errorf("both versions must be accepted, got status %d and %d", a, b)
	}

	w.must("fleet", "rotate", "gate", "--resume", "--leave", "asleep", "--timeout", longTimeout)
	holds("awake", awake, 2)
	if now := w.token(file); now.Version != 2 || now.Value == first.Value || w.checkInWithGate(now.Value) != http.StatusBadRequest {
		t.Errorf("the plane's file holds version %d", now.Version)
	}

	if got := w.checkInWithGate(first.Value); got != http.StatusUnauthorized {
		t.Errorf("a check with the retired gate token gets status %d", got)
	}
	w.must("fleet", "exec", "awake", "--", "true")

	if err := asleep.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	holds("asleep", asleep, 2)

	// To enroll, a machine without SSH access needs the gate token in a file.
	enrolled := w.host(lab.HostSpec{Name: "h3"})
	w.carry(enrolled, "dana")
	w.sh(enrolled, "dana", "umask 077; cat > ~/gate <<'X'\n"+w.token(file).FileContent()+"X")
	if out := w.sh(enrolled, "dana", "~/bundle/agentd enroll --plane "+w.url+" --ca-pin "+w.pin+
		" --artifact-signers ~/signers 2>&1; true"); !strings.Contains(out, "--gate-token-file") {
		t.Errorf("agentd enroll without a gate token: %s", out)
	}
	e := w.enroll(enrolled, "dana", "--gate-token-file ~/gate")
	w.must("fleet", "approve", w.enrollStatus(enrolled, "dana", "waiting").Code, "--name", "enrolled", "--yes")
	if err := <-e.done; err != nil {
		t.Error(err)
	}
	holds("enrolled", enrolled, 2)

	before, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	if err := json.Unmarshal([]byte(w.must("fleet", "drill", "rotate", "--json", "--timeout", longTimeout)), &doc); err != nil ||
		doc.State != wire.RotationDrilled || doc.Version != 2 || len(doc.MissedDrill) != 0 {
		t.Errorf("the drill ended as %+v, %v", doc, err)
	}

	holds("awake", awake, 2)
	holds("asleep", asleep, 2)
	holds("enrolled", enrolled, 2)
	if after, err := os.ReadFile(file); err != nil || string(after) != string(before) {
		t.Errorf("the drill changed the plane's file: %v", err)
	}

	if _, err := os.Stat(file + ".secondary"); !os.IsNotExist(err) {
		t.Errorf("the drill left a secondary gate token: %v", err)
	}

	log := w.must("fleet", "audit", "--json")
	for _, action := range []string{"rotation.start", "rotation.leave", "rotation.narrow", "rotation.proved", "rotation.done", "rotation.drilled"} {
		if !strings.Contains(log, action) {
			t.Errorf("the audit log lacks %s", action)
		}
	}

	for _, secret := range []string{first.Value, w.token(file).Value} {
		if strings.Contains(w.log.String(), secret) || strings.Contains(log, secret) {
			t.Error("a log contains a token")
		}
	}
}
