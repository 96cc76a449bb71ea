//go:build integration

package moving_test

import (
	"crypto/tls"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// postCheckIn sends an empty check-in to a URL without verifying the server, and returns the
// status.
func postCheckIn(t *testing.T, url string) int {
	t.Helper()
	tr := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	resp, err := (&http.Client{Transport: tr}).Post(url+wire.PathCheckIn, "application/json", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

// rollURL starts a URL rotation and waits until its first step has ended, which requires that fleet has reached the
// new URL. `fleet rotate url` always times out here, because the machine "asleep" is down. If it times out during the
// first step, rollURL runs it again.
func (w *world) rollURL(to string) {
	w.t.Helper()
	w.poll("fleet to reach the new URL", func() error {
		w.fails(8, "asleep", "rotate", "url", "--to", to, "--timeout", "5s", "--key", w.key)
		if r := w.rotation("url"); r.Step == wire.StepWiden {
			return errorf("step %s", r.Step)
		}
		return nil
	})
}

// TestURLRotation gives the plane another URL with a second listener and kills the plane
// during the rotation. One machine is down, and one has no signers and refuses the new URL.
// In the end the old URL is refused, and the machine that was down returns by itself.
func TestURLRotation(t *testing.T) { // R26
	t.Parallel()
	second, mtls := freeAddr(t), freeAddr(t)
	w := newWorld(t, "--listen", second, "--mtls-listen", mtls)
	roots := readFile(t, w.data+"/root.pem")
	awake, asleep, deaf := w.agent("awake", roots), w.agent("asleep", roots), w.agent("deaf", roots)
	certified := w.agent("certified", roots) // this machine will use mutual TLS
	for _, a := range []*agent{awake, asleep, certified} {
		a.takes(w.key)
	}
	w.must("fleet", "rotate", "certified", "--kind", "mtls", "--wait", "--timeout", "2m")
	asleep.stop()
	old, to := w.url, "https://"+second

	w.fails(2, "--to", "rotate", "url")
	w.fails(2, "https://", "rotate", "url", "--to", "http://"+second)
	w.fails(9, "already has this URL", "rotate", "url", "--to", old)
	w.rollURL(to)
	awake.at(to, 2)
	certified.at(to, 2)
	w.plane.end(syscall.SIGKILL)
	w.serve()

	w.poll("the stragglers to be named", func() error {
		r := w.rotation("url")
		var names []string
		for _, s := range r.Stragglers {
			names = append(names, s.Name)
		}
		if r.Step != wire.StepRoll || r.ToVersion != 2 || strings.Join(names, " ") != "asleep deaf" && strings.Join(names, " ") != "deaf asleep" {
			return errorf("step %s, version %d, stragglers %v", r.Step, r.ToVersion, names)
		}
		return nil
	})

	w.poll("the machine without signers to report it", func() error {
		for _, b := range w.show("deaf").Readiness.Blockers {
			if b.Code == "statement_refused" && strings.Contains(b.Detail, "no signers") {
				return nil
			}
		}
		return errorf("no such blocker")
	})

	if p := deaf.plane(); p.URL != old || p.URLVersion != 0 {
		t.Fatalf("want the old URL, because the machine has no signers, got %+v", p)
	}
	if postCheckIn(t, old) == http.StatusUnauthorized {
		t.Error("the old URL refuses checks before the narrow step")
	}

	// The person's key signed the new URL. A machine whose only signer is another key refuses it.
	newKey(t, w.root+"/other")
	deaf.takes(w.root + "/other")
	w.poll("the machine to refuse the key", func() error {
		for _, b := range w.show("deaf").Readiness.Blockers {
			if b.Code == "statement_refused" && strings.Contains(b.Detail, "not trusted") {
				return nil
			}
		}
		return errorf("no such blocker")
	})

	deaf.takes(w.key)
	deaf.at(to, 2)
	w.must("fleet", "rotate", "url", "--resume", "--leave", "asleep", "--timeout", "2m")
	if out := w.must("fleet", "whoami"); !strings.Contains(out, to) {
		t.Errorf("fleet still uses the old URL: %s", out)
	}

	if got := postCheckIn(t, old); got != http.StatusUnauthorized {
		t.Errorf("a check at the old URL gets status %d", got)
	}
	if got := postCheckIn(t, to); got != http.StatusBadRequest {
		t.Errorf("a check at the new URL gets status %d", got)
	}

	asleep.start()
	asleep.at(to, 2)

	// The plane restarts without the old listener, and all machines reach it at its new URL.
	w.plane.end(syscall.SIGTERM)
	w.args = []string{"serve", "--data", w.data, "--listen", second, "--mtls-listen", mtls, "--check-interval", "1s", "--test-floor", "200ms"}
	w.serve()
	for _, name := range []string{"awake", "asleep", "deaf", "certified"} {
		before := w.show(name).LastCheck
		w.poll(name+" to check at the new URL", func() error {
			if now := w.show(name).LastCheck; now == nil || before != nil && !now.After(before.Time) {
				return errorf("not yet")
			}
			return nil
		})
	}
	if k := w.show("certified").Credential.Kind; k != wire.KindMTLS {
		t.Errorf("the machine that used mTLS has credential kind %s", k)
	}
	w.must("fleet", "login", to, "--ca-pin", w.pin, "--key", w.key)

	// On another computer, fleet does not know the plane's former URL, so the person has to name it.
	w.env = append(w.env, "XDG_STATE_HOME="+w.root+"/home/other")
	w.must("fleet", "login", to, "--ca-pin", w.pin, "--key", w.key)
	next := []string{"rotate", "url", "--to", "https://" + freeAddr(t), "--key", w.key, "--timeout", "2s"}
	w.fails(9, "--also "+old, next...)
	w.fails(8, "(version 3, for the machines that reach the plane at "+to+", "+old+")", append(next, "--also", old)...)
	w.must("fleet", "rotate", "url", "--abort", "--timeout", "2m")
}

// TestURLRotationAbort checks that no machine moves to a URL at which nobody has reached the
// plane yet. If the new URL fails after machines have moved, they return to the old URL.
func TestURLRotationAbort(t *testing.T) { // R26
	t.Parallel()
	w := newWorld(t)
	roots := readFile(t, w.data+"/root.pem")
	awake, asleep := w.agent("awake", roots), w.agent("asleep", roots)
	awake.takes(w.key)
	asleep.takes(w.key)
	asleep.stop()

	nowhere := "https://" + freeAddr(t)
	w.fails(8, "until this workstation can reach the plane at", "rotate", "url", "--to", nowhere, "--timeout", "10s", "--key", w.key)
	if r := w.rotation("url"); r.Step != wire.StepWiden || awake.plane().URL != w.url {
		t.Fatalf("want a rotation that waits for a person, and a machine at the old URL, got %+v", r)
	}
	w.fails(9, "another rotation", "rotate", "url", "--to", "https://elsewhere.example")
	w.must("fleet", "rotate", "url", "--abort", "--timeout", "2m")

	d := openDoor(t, strings.Replace(strings.TrimPrefix(w.url, "https://"), "localhost", "127.0.0.1", 1))
	w.rollURL(d.url())
	awake.at(d.url(), 3)
	d.shut()
	w.must("fleet", "rotate", "url", "--abort", "--timeout", "2m", "--key", w.key)
	awake.at(w.url, 4)
	if r := w.rotation("url"); r.State != wire.RotationAborted || r.Version != 4 || r.Value != w.url {
		t.Fatalf("want an aborted rotation and the old URL as version 4, got %+v", r)
	}
	asleep.start()
	asleep.at(w.url, 4)
}

func readFile(t testing.TB, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
