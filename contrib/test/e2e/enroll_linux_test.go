//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// carry copies the unpacked artifact to a host, with its manifest, its signature and the
// signer's public key, as a person with a USB stick would.
func (w *world) carry(h *lab.Host, account string) {
	w.t.Helper()
	base := filepath.Join(bin, "artifacts", "fleet-agent-linux-"+runtime.GOARCH)
	signer, err := os.ReadFile(filepath.Join(bin, "..", ".keys", "artifact-sign.pub"))
	if err != nil {
		w.t.Fatal(err)
	}

	w.sh(h, account, "mkdir -p ~/bundle && cat > ~/signers <<'X'\n"+string(signer)+"\nX")
	for from, to := range map[string]string{
		base + ".tar.gz":   "a.tar.gz",
		base + ".json":     "bundle/manifest.json",
		base + ".json.sig": "bundle/manifest.json.sig",
	} {
		if err := h.Put(account, from, to, 0o644); err != nil {
			w.t.Fatal(err)
		}
	}

	w.sh(h, account, "tar -xzf ~/a.tar.gz -C ~/bundle")
}

// enrolling is a running `agentd enroll` on a host.
type enrolling struct{ done chan error }

func (w *world) enroll(h *lab.Host, account string, flags ...string) *enrolling {
	w.t.Helper()
	return w.enrollAfter("true", h, account, flags...)
}

// enrollAfter is like enroll, but first runs a script in the same shell.
func (w *world) enrollAfter(script string, h *lab.Host, account string, flags ...string) *enrolling {
	w.t.Helper()
	w.sh(h, account, "rm -f ~/enroll.out ~/enroll.err") // otherwise, enrollStatus could read the output of the previous run
	e := &enrolling{done: make(chan error, 1)}

	go func() { // this goroutine ends with the command: after ten minutes at the latest, or when the host stops
		out, err := h.Exec(w.t.Context(), account, "sh", "-c",
			script+"; exec ~/bundle/agentd enroll --plane "+w.url+" --ca-pin "+w.pin+
				" --artifact-signers ~/signers --jsonl "+strings.Join(flags, " ")+" > ~/enroll.out 2> ~/enroll.err")
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		e.done <- err
	}()

	return e
}

// enrollStatus waits until the command prints a document with the given status.
func (w *world) enrollStatus(h *lab.Host, account, status string) (doc struct{ Status, Code, URL, Machine string }) {
	w.t.Helper()
	w.poll("agentd enroll to print the status "+status, func() error {
		out := w.sh(h, account, "cat ~/enroll.out ~/enroll.err 2>/dev/null; true")
		for line := range strings.Lines(out) {
			if json.Unmarshal([]byte(line), &doc) == nil && doc.Status == status {
				return nil
			}
		}
		return fmt.Errorf("%s", out)
	})
	return doc
}

// TestEnrollByCode enrolls a machine without SSH access. A person who is logged in
// elsewhere approves the code.
func TestEnrollByCode(t *testing.T) { // R7, R8, R29
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.carry(h, "dana")
	data := "$HOME/.local/share/fleet-agent/*"

	// Enrolling fails before the machine asks for a code if the artifact was altered, its signer is not trusted, or
	// --ca-pin is wrong.
	w.sh(h, "dana", "cp -a bundle altered && printf x >> altered/agentd-shim && ssh-keygen -q -t ed25519 -N '' -f other")
	for words, cmd := range map[string]string{
		"does not match the signed manifest": "altered/agentd enroll --plane " + w.url + " --ca-pin " + w.pin + " --artifact-signers signers",
		"not trusted":                        "bundle/agentd enroll --plane " + w.url + " --ca-pin " + w.pin + " --artifact-signers other.pub",
		"--artifact-signers":                 "bundle/agentd enroll --plane " + w.url + " --ca-pin " + w.pin,
		"pinned root": "bundle/agentd enroll --plane " + w.url +
			" --ca-pin sha256:" + strings.Repeat("0", 64) + " --artifact-signers signers",
	} {
		if out := w.sh(h, "dana", "cd && if "+cmd+" 2>&1; then echo SUCCEEDED; fi"); !strings.Contains(out, words) ||
			strings.Contains(out, "SUCCEEDED") || strings.Contains(out, "approve") {
			t.Errorf("want an error with %q and no code, got %s", words, out)
		}
	}

	// A denied machine gets the same response as one whose code has expired.
	e := w.enroll(h, "dana")
	doc := w.enrollStatus(h, "dana", "waiting")
	if strings.Contains(doc.URL, strings.ReplaceAll(doc.Code, "-", "")) || doc.URL != w.url+wire.PathApprovePage {
		t.Errorf("the URL is %s, want the approval page without the code", doc.URL)
	}
	w.fails(2, "--yes", "approve", doc.Code)
	w.must("fleet", "deny", strings.ToLower(doc.Code))
	if err := <-e.done; err == nil || !strings.Contains(w.sh(h, "dana", "cat enroll.err"), "the enrollment request was refused or has expired") {
		t.Errorf("want an error that the request was refused or has expired, got %v: %s", err, w.sh(h, "dana", "cat enroll.err"))
	}
	w.fails(5, "no machine with this code is waiting", "approve", doc.Code, "--yes")
	w.fails(5, "no machine with this code is waiting", "deny", "ABCD-EFGH")
	w.fails(2, "invalid CODE", "approve", "ABCD")

	// If enroll is killed while it waits, the next run gets a new code and the old code is
	// invalid.
	e = w.enroll(h, "dana")
	first := w.enrollStatus(h, "dana", "waiting")
	w.sh(h, "dana", "pkill -9 -u dana -x agentd")
	<-e.done
	e = w.enroll(h, "dana")
	doc = w.enrollStatus(h, "dana", "waiting")
	w.fails(5, "no machine with this code is waiting", "approve", first.Code, "--yes")

	r := w.run("fleet", "approve", doc.Code, "--yes", "--name", "box", "--label", "env=prod")
	if r.exit != 0 || !strings.Contains(r.out, "belongs to dana") ||
		!strings.Contains(r.err, "none of which is verified") || !strings.Contains(r.err, "account   dana") {
		t.Fatalf("want exit 0, the account and a warning that the facts are not verified, got %s", r)
	}

	if err := <-e.done; err != nil {
		t.Fatalf("want a successful enroll, got %v: %s", err, w.sh(h, "dana", "cat enroll.err"))
	}

	done := w.enrollStatus(h, "dana", "enrolled")
	m := w.present("box")
	if m.ID != done.Machine || m.Owner != "dana" || m.Labels["env"] != "prod" || m.Agent.ServiceManager != "systemd" || m.Agent.Scope != "user" {
		t.Errorf("want the enrolled machine, present, with the label and under systemd, got %+v", m)
	}

	for _, secret := range []string{"fm_", "fp_"} { // R1
		if out := w.sh(h, "dana", "cat enroll.out enroll.err; ps -eo args; systemctl --user cat fleet-agent 2>/dev/null; true"); strings.Contains(out, secret) {
			t.Errorf("a secret is visible: %s", out)
		}
	}

	if out := w.sh(h, "dana", "stat -c '%a %U' "+data+"/credential "+data+"/installation"); out != "600 dana\n600 dana\n" {
		t.Errorf("want two files that only dana can read, got %s", out)
	}

	// Create a link, so that fleet reaches the machine over SSH.
	w.must("fleet", append([]string{"trust"}, append(w.dest(h, "dana"), "--fingerprint", w.fingerprint(h))...)...)
	w.must("fleet", append([]string{"host", "link", "box"}, w.dest(h, "dana")...)...)
	if out := w.must("fleet", "exec", "box", "--", "id", "-un"); out != "dana\n" {
		t.Errorf(`want the output "dana", got %s`, out)
	}

	// The audit log names the person who approved, and the account that the machine
	// reported.
	if out := w.must("fleet", "audit", "--jsonl"); !strings.Contains(out, `"enroll.approve"`) ||
		!strings.Contains(out, `"said_account":"dana"`) || !strings.Contains(out, `"enroll.deny"`) {
		t.Errorf("want the approval and the denial in the audit log, got %s", out)
	}

	// Enrolling again needs no approval and creates no second machine.
	if err := <-w.enroll(h, "dana").done; err != nil {
		t.Errorf("want a successful second enroll, got %v: %s", err, w.sh(h, "dana", "cat enroll.err"))
	}
	if again := w.enrollStatus(h, "dana", "enrolled"); again.Machine != m.ID || len(w.machines()) != 1 {
		t.Errorf("want the same machine and no other, got %+v", again)
	}
	// Enrolling does not remove the latch (R29).
	w.must("fleet", "stop", "box")
	w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
	if err := <-w.enroll(h, "dana").done; err == nil || !strings.Contains(w.sh(h, "dana", "cat enroll.err"), "a user stopped it") {
		t.Errorf("want an error that a person stopped the agent, got %v: %s", err, w.sh(h, "dana", "cat enroll.err"))
	}
	if m := w.show("box"); m.Lifecycle.State != wire.LifecycleStopped {
		t.Errorf("want a stopped agent, got %+v", m.Lifecycle)
	}
	w.must("fleet", "start", "box")
	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)

	// A deleted machine returns only when a person enrolls it again. It then gets a new
	// machine ID.
	w.must("fleet", "delete", "box")
	w.poll("the agent to learn that it was deleted", func() error {
		out := w.sh(h, "dana", data+"/current/agentd status --json; true")
		if !strings.Contains(out, `"revoked"`) {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	e = w.enroll(h, "dana")
	doc = w.enrollStatus(h, "dana", "waiting")
	w.must("fleet", "approve", doc.Code, "--yes", "--name", "box2")
	if err := <-e.done; err != nil {
		t.Fatalf("want a successful enroll after the machine was deleted, got %v: %s", err, w.sh(h, "dana", "cat enroll.err"))
	}
	if m2 := w.present("box2"); m2.ID == m.ID {
		t.Errorf("want a present machine with a new ID, got %+v", m2)
	}
}

// TestEnrollSurvivesPlaneRestart checks that a plane restart loses neither a pending
// request nor an approval that the machine has not collected yet.
func TestEnrollSurvivesPlaneRestart(t *testing.T) { // R19
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.carry(h, "dana")
	e := w.enroll(h, "dana")
	doc := w.enrollStatus(h, "dana", "waiting")
	w.stopPlane()

	w.poll("enroll to say that it keeps trying", func() error {
		if out := w.sh(h, "dana", "cat enroll.err"); !strings.Contains(out, "trying again") {
			return fmt.Errorf("%s", out)
		}
		return nil
	})

	w.startPlane()
	w.must("fleet", "approve", doc.Code, "--yes", "--name", "box")
	w.stopPlane()
	w.startPlane()

	select {
	case err := <-e.done:
		if err != nil {
			t.Fatalf("want a successful enroll, got %v: %s", err, w.sh(h, "dana", "cat enroll.err"))
		}
	case <-time.After(pollLimit):
		t.Fatal("enroll still waits: ", w.sh(h, "dana", "cat enroll.err"))
	}

	w.present("box")
}

// TestEnrollAndInstallExcludeEachOther starts each while the other waits for approval.
func TestEnrollAndInstallExcludeEachOther(t *testing.T) { // R6
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.carry(h, "dana")
	const refusal = "another install is already running for this account"

	e := w.enroll(h, "dana")
	code := w.enrollStatus(h, "dana", "waiting").Code
	w.fails(9, refusal, w.installArgs(h, "dana", "box")...)
	w.must("fleet", "deny", code)
	<-e.done

	args := append(append([]string{"install"}, w.dest(h, "dana")...), "--fingerprint", w.fingerprint(h))
	install := w.elsewhere().atTerminal(args...)
	code = w.code(install)
	err := <-w.enroll(h, "dana").done
	if said := w.sh(h, "dana", "cat ~/enroll.out ~/enroll.err"); err == nil || !strings.Contains(said, refusal) {
		t.Errorf("want an enrollment that is refused during an install, got %v: %s", err, said)
	}
	w.must("fleet", "deny", code)
	<-install.exit
	if n := len(w.machines()); n != 0 {
		t.Errorf("the plane has %d machines, want none", n)
	}
}
