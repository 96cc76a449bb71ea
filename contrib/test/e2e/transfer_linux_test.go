//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// The first owner has SSH access. The members ann and mo can only send orders.
func TestTransferRemovesFormerOwnersKey(t *testing.T) { // R37
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	audience := strings.TrimSpace(w.must("fleet", "exec", "-n", "box", "--", "sh", "-c", "$FLEET_AGENTD id --audience"))
	first := w.show("box").Owner
	ann, mo := w.newMember("ann"), w.newMember("mo")

	w.fails(9, "fleet signers add box", "transfer", "box", "--to", "ann")
	w.shows("belongs to", "transfer", "box", "--to", first)
	w.must("fleet", "run", "-n", "box", "--", "true")

	w.must("fleet", "signers", "add", "box", "--key", ann.key+".pub")
	w.must("fleet", "signers", "add", "box", "--key", mo.key+".pub")
	w.shows("no longer accepts the key of", "transfer", "box", "--to", "ann")
	w.poll("the machine to report two signers", func() error {
		return errIfCountDiffers(w.must("fleet", "signers", "ls", "box", "--reported"), 2)
	})

	ann.must("fleet", "host", "audience", "box", audience)
	ann.fails(5, "no such user", "transfer", "box", "--to", "nobody")
	ann.shows("no longer accepts the key of ann", "transfer", "box", "--to", "mo")
	if left := w.must("fleet", "signers", "ls", "box"); errIfCountDiffers(left, 1) != nil || !strings.Contains(left, "mo") {
		t.Errorf("got the signers\n%swant only mo", left)
	}
}

func errIfCountDiffers(signers string, want int) error {
	if got := strings.Count(signers, "SHA256:"); got != want {
		return fmt.Errorf("got %d signers, want %d", got, want)
	}
	return nil
}

// newMember returns the computer of a user with the role member, outside any team.
func (w *world) newMember(name string) *computer {
	c := w.newComputer(name)
	invite := w.dir + "/" + name + ".invite"
	w.must("fleet", "person", "add", name, "--role", "member", "--out", invite)
	c.must("fleet", "login", w.url, "--ca-pin", w.pin, "--invite-file", invite, "--key", c.key)
	return c
}
