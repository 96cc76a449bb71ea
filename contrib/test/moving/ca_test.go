//go:build integration

package moving_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/datadir"
)

// newRoot creates a root certificate in the plane's data directory, and waits until the plane
// presents it.
func (w *world) newRoot() (pin string) {
	w.t.Helper()
	var doc struct {
		Root struct {
			Pin string `json:"pin"`
		} `json:"root"`
	}

	if err := json.Unmarshal([]byte(w.must("planed", "ca", "new-root", "--data", w.data, "--root-key-out", w.root+"/key-of-"+freeAddr(w.t), "--json")),
		&doc); err != nil {
		w.t.Fatal(err)
	}

	w.plane.cmd.Process.Signal(syscall.SIGHUP)
	w.poll("the plane to present the new root", func() error {
		_, err := planeclient.FetchPinnedRoot(w.t.Context(), w.url, doc.Root.Pin)
		return err
	})

	return doc.Root.Pin
}

// a.trusts waits until the machine has the given version of the trust roots.
func (a *agent) trusts(version int64, roots string) {
	a.w.t.Helper()
	a.w.poll(a.name+" to trust other roots", func() error {
		if p := a.plane(); p.TrustVersion != version || strings.TrimSpace(p.RootsPEM) != strings.TrimSpace(roots) {
			return errorf("version %d", p.TrustVersion)
		}
		return nil
	})
}

// awaitRootsConfirmed waits until the plane knows that every machine has the latest roots. A machine stores them first,
// and reports them with a later check-in. Until then, planed ca renew refuses.
func (w *world) awaitRootsConfirmed() {
	w.t.Helper()
	plane := must(admin.Dial(w.data, datadir.FileSocket))
	w.poll("the machines to confirm the roots", func() error {
		behind, err := plane.MachinesBehindOnRoots(w.t.Context())
		if err == nil && behind.Count > 0 {
			return errorf("not yet: %s", behind)
		}
		return err
	})
}

// fleetTrusts checks that fleet trusts only this root, which is then the only one that it gives to new machines.
func (w *world) fleetTrusts(root string) {
	w.t.Helper()
	getenv := func(name string) (value string) {
		for _, variable := range w.env {
			if v, found := strings.CutPrefix(variable, name+"="); found {
				value = v
			}
		}
		return value
	}

	plane, err := localstate.DirsOf(getenv).OpenPlane("")
	if err != nil {
		w.t.Fatal(err)
	}

	if got := plane.RootsPEM(); strings.TrimSpace(got) != strings.TrimSpace(root) {
		w.t.Errorf("fleet trusts\n%s\nwant\n%s", got, root)
	}
}

// TestCARotation rotates the plane's root certificate. The first rotation is aborted. The
// second one succeeds although the plane is killed. A machine that uses mutual TLS keeps
// its certificate, and a machine that was down returns by itself.
func TestCARotation(t *testing.T) { // R26, R27
	t.Parallel()
	w := newWorld(t, "--mtls-listen", freeAddr(t))
	old := readFile(t, w.data+"/root.pem")
	awake, asleep, certified := w.agent("awake", old), w.agent("asleep", old), w.agent("certified", old)
	for _, a := range []*agent{awake, asleep, certified} {
		a.takes(w.key)
	}
	w.must("fleet", "rotate", "certified", "--kind", "mtls", "--wait", "--timeout", "2m")
	asleep.stop()

	w.fails(9, "does not present a root", "rotate", "ca", "--to", "sha256:"+strings.Repeat("0", 64))
	w.fails(9, "already", "rotate", "ca", "--to", w.pin)
	other := filepath.Join(t.TempDir(), "other")
	w.must("planed", "init", "--data", other, "--url", w.url, "--owner", "eve")
	w.fails(9, "cannot use the signed statement", "rotate", "ca", "--to", other+"/root.pem", "--key", w.key)
	w.fleetTrusts(old)
	w.newRoot()
	first := readFile(t, w.data+"/root.next.pem")
	w.fails(8, "asleep", "rotate", "ca", "--to", w.data+"/root.next.pem", "--key", w.key, "--timeout", "5s")
	awake.trusts(2, first)
	certified.trusts(2, first)
	if out, _, exit := w.run("", "planed", "ca", "renew", "--data", w.data); exit == 0 {
		t.Error("the intermediate CA was renewed during a rotation of the root:", out)
	}
	w.must("fleet", "rotate", "ca", "--abort", "--key", w.key, "--timeout", "2m")
	awake.trusts(3, old)
	certified.trusts(3, old)
	w.fleetTrusts(old)
	if _, err := os.Stat(w.data + "/root.next.pem"); err == nil {
		t.Error("the file of the aborted root still exists")
	}

	pin := w.newRoot()
	second := readFile(t, w.data+"/root.next.pem")
	w.fails(8, "asleep", "rotate", "ca", "--to", pin, "--key", w.key, "--timeout", "4s")
	awake.trusts(4, second)
	w.plane.end(syscall.SIGKILL)
	w.serve()
	w.must("fleet", "rotate", "ca", "--resume", "--leave", "asleep", "--timeout", "2m")

	r := w.rotation("ca")
	if r.State != wire.RotationDone || r.Version != 4 || strings.TrimSpace(r.Value) != strings.TrimSpace(second) || r.RefusalProvedAt == nil {
		t.Fatalf("want a finished rotation to version 4 and the second root, got %+v", r)
	}

	if got := readFile(t, w.data+"/root.pem"); got != second {
		t.Error("the plane presents another root")
	}

	var shown struct {
		Root    struct{ Pin string }
		Trusted []struct{ Pin string }
	}

	if err := json.Unmarshal([]byte(w.must("planed", "ca", "show", "--data", w.data, "--json")), &shown); err != nil ||
		shown.Root.Pin != pin || len(shown.Trusted) != 0 {
		t.Fatalf("want the new root and no other trusted root, got %+v, %v", shown, err)
	}

	w.fleetTrusts(second)
	asleep.start()
	asleep.trusts(4, second)
	if k := w.show("certified").Credential.Kind; k != wire.KindMTLS {
		t.Errorf("the machine that used mTLS has credential kind %s", k)
	}

	// After the intermediate CA is renewed, only the new root verifies the plane.
	w.awaitRootsConfirmed()
	keys, err := os.ReadDir(w.root)
	if err != nil {
		t.Fatal(err)
	}

	renewed := false
	for _, k := range keys {
		if strings.HasPrefix(k.Name(), "key-of-") {
			_, _, exit := w.run("", "planed", "ca", "renew", "--data", w.data, "--root-key", w.root+"/"+k.Name())
			renewed = renewed || exit == 0
		}
	}

	if !renewed {
		t.Fatal("the intermediate CA was not renewed")
	}

	w.plane.end(syscall.SIGTERM)
	w.serve()
	if _, err := planeclient.FetchPinnedRoot(t.Context(), w.url, w.pin); err == nil {
		t.Error("the old root still verifies the plane")
	}

	for _, a := range []*agent{awake, asleep, certified} {
		before := w.show(a.name).LastCheck
		w.poll(a.name+" to check with the new root", func() error {
			if now := w.show(a.name).LastCheck; now == nil || before != nil && !now.After(before.Time) {
				return errorf("not yet")
			}
			return nil
		})
	}

	w.must("fleet", "login", w.url, "--ca-pin", pin, "--key", w.key)
}

// The plane finishes a rotation after fleet rotate ca has given up. The team's directory must get the new root.
func TestLateCARotationReachesTeam(t *testing.T) { // R26
	t.Parallel()
	for _, repair := range []string{"by the next command", "by repeating the command"} {
		t.Run(repair, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			asleep := w.agent("asleep", readFile(t, w.data+"/root.pem"))
			asleep.takes(w.key)
			w.must("fleet", "team", "init", "--git", w.root+"/team")
			asleep.stop()

			pin := w.newRoot()
			root := readFile(t, w.data+"/root.next.pem")
			w.fails(8, "asleep", "rotate", "ca", "--to", pin, "--key", w.key, "--timeout", "3s")
			if repair == "by repeating the command" { // as after an earlier release of fleet
				w.must("/bin/sh", "-c", `find "$HOME" -name rotations.json -print -delete | grep .`)
			}

			asleep.start()
			w.poll("the rotation to finish", func() error {
				if r := w.rotation("ca"); r.State != wire.RotationDone {
					return errorf("step %s", r.Step)
				}
				return nil
			})
			if repair == "by repeating the command" {
				w.must("fleet", "rotate", "ca", "--to", pin)
			}

			w.run("", "fleet", "team", "status")
			w.fleetTrusts(root)
			w.must("/bin/sh", "-c", `grep -rq "$1" "$2"`, "sh", pin, w.root+"/team/settings")
			w.fails(9, "already", "rotate", "ca", "--to", pin)
		})
	}
}
