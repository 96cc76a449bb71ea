//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// TestLongCodeCarriesAddressAndSigner approves a machine whose bundle names only a colleague as its signer. The first order
// of the approver works with no further step.
func TestLongCodeCarriesAddressAndSigner(t *testing.T) { // R7, R37
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	dana := console{w, h, "dana", dataGlob}
	colleague, bundle := filepath.Join(w.dir, "colleague"), filepath.Join(w.dir, "fleet-join.sh")
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", colleague)
	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--signers", colleague+".pub", "--out", bundle)
	if err := h.Put("dana", bundle, "fleet-join.sh", 0o644); err != nil {
		t.Fatal(err)
	}

	short, done := dana.asksToJoin("")
	var long string
	w.poll("the long code on the screen", func() error {
		long = regexp.MustCompile(short + `(-\w{4}){5}`).FindString(w.sh(h, "dana", "cat ~/enroll.err"))
		if long == "" {
			return os.ErrNotExist
		}
		return nil
	})

	w.fails(9, "do not match", "approve", short+strings.Repeat("-0000", 5), "--yes")
	w.must("fleet", "approve", strings.ToLower(long), "--yes", "--name", "box")
	if err := <-done; err != nil {
		t.Fatalf("unexpected error: %v, %s", err, w.sh(h, "dana", "cat ~/enroll.err"))
	}

	w.must("fleet", "run", "box", "--", "touch", "/home/dana/ordered")
	dana.types("ls ordered", 0, "ordered")
	dana.types("$agentd signers ls | grep -c SHA256", 0, "2\n")
}
