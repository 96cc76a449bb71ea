//go:build integration

package e2e

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// TestLimitedKeyDoesOneThing gives a job its key on a machine that SSH does not reach.
func TestLimitedKeyDoesOneThing(t *testing.T) { // R37
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	key := w.dir + "/job"
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "job", "-f", key)
	w.install(h, "dana", "box")
	w.must("fleet", "signers", "add", "box", "--key", key+".pub")
	w.must("fleet", "signers", "add", "box", "--key", key+".pub", "--allow", "echo 'one thing'", "--until", "2099-01-01T00:00:00Z")
	w.fails(9, "permission to run any command", "signers", "add", "box", "--key", key+".pub", "--until", "2099-06-01")
	w.fails(9, "permission to run any command", "signers", "add", "box", "--key", key+".pub")
	w.fails(9, "cannot remove the expiry date", "signers", "add", "box", "--key", key+".pub", "--allow", "id")
	w.listsSigners("only echo 'one thing', until " + time.Date(2099, 1, 1, 0, 0, 0, 0, time.UTC).Local().Format(time.DateTime))
	w.listsSigners("limited orders", "--reported")
	if out := w.must("fleet", "run", "box", "--sign-key", key, "--", "echo", "one thing"); out != "one thing\n" {
		t.Errorf("want the output of the allowed command, got %q", out)
	}

	use, _ := w.startDepot(key + ".pub")
	w.must("fleet", use...)
	w.must("fleet", "host", "unlink", "box")
	w.listsSigners("dana")
	script := w.dir + "/hello.sh"
	if err := os.WriteFile(script, []byte("echo hello\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	allowScript := []string{"signers", "add", "box", "--or-order", "--key", key + ".pub", "--allow-script", script}
	if r := w.run("fleet", allowScript...); r.exit == 0 || !strings.Contains(r.out+r.err, "cannot remove the expiry date") {
		t.Errorf("want the order to keep the key's expiry date, got %s", r)
	}
	w.must("fleet", append(allowScript, "--yes")...)
	if out := w.must("fleet", "run", "box", "--sign-key", key, "--script", script); out != "hello\n" {
		t.Errorf("want the output of the script from the depot, got %q", out)
	}
	w.fails(255, "refused (not_allowed)", "order", "submit", "box", "--wait", "--sign-key", key, "--", "echo", "one thing")
	if out := w.must("fleet", "audit", "--machine", "box"); !strings.Contains(out, "machine.signers") {
		t.Errorf("want the change of the signers in the audit log, got %s", out)
	}
}

// listsSigners waits until fleet signers ls prints a text for the machine box.
func (w *world) listsSigners(want string, flags ...string) {
	w.t.Helper()
	w.poll("the signer "+want, func() error {
		r := w.run("fleet", append([]string{"signers", "ls", "box"}, flags...)...)
		if !strings.Contains(r.out, want) {
			return errors.New(r.String())
		}
		return nil
	})
}

// addLimitedKey limits a new key on the machine box to the command true, and returns the key's file.
func (w *world) addLimitedKey() string {
	w.t.Helper()
	key := w.dir + "/job"
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	w.must("fleet", "signers", "add", "box", "--key", key+".pub", "--allow", "true")
	return key
}

// checkReleasedAgentWidensNoKey runs after a rollback of the machine box, which has the limited key.
func (w *world) checkReleasedAgentWidensNoKey(h *lab.Host, key string) {
	w.t.Helper()
	w.fails(255, "refused (signer_unknown)", "order", "submit", "box", "--wait", "--sign-key", key, "--", "id")
	w.fails(9, "fleet update", "signers", "add", "box", "--key", key+".pub", "--allow", "id")
	w.fails(9, "fleet update", "signers", "add", "box", "--orders-only")
	fingerprint := regexp.MustCompile(`SHA256:\S+`).FindString(w.sh(h, "dana", "cat "+dataGlob+"/limited-signers"))
	w.must("fleet", "signers", "rm", "--all", "--key", fingerprint)
	if left := w.sh(h, "dana", "cat "+dataGlob+"/limited-signers"); left != "" {
		w.t.Errorf("the next update would accept the removed key: %s", left)
	}
}
