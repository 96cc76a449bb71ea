//go:build integration

package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestInstallRepairsOutdatedRootAndDamagedSigners(t *testing.T) { // R26
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	before := w.install(h, "dana", "box")
	w.must("planed", "init", "--data", w.dir+"/other", "--url", w.url, "--owner", "eve")

	other, err := os.ReadFile(w.dir + "/other/root.pem")
	if err != nil {
		t.Fatal(err)
	}

	outdated, _ := json.Marshal(wire.PlaneEndpoint{URL: w.url, RootsPEM: string(other)})
	w.sh(h, "dana", "cd "+dataGlob+" && systemctl --user stop fleet-agent && cp signers ~/keys && : >signers && cat >plane.json <<'X'\n"+
		string(outdated)+"\nX\nsystemctl --user start fleet-agent")

	signers := w.dir + "/signers"
	if err := os.WriteFile(signers, []byte(w.sh(h, "dana", "cat ~/keys")), 0o600); err != nil {
		t.Fatal(err)
	}

	if after := w.install(h, "dana", "box", "--signers", signers); after.Machine.ID != before.Machine.ID {
		t.Errorf("the machine has the new ID %s", after.Machine.ID)
	}

	w.poll("a check without the blocker", func() error {
		out := w.sh(h, "dana", dataGlob+"/current/agentd status --json")
		var status wire.AgentStatus
		if json.Unmarshal([]byte(out), &status) != nil || status.LastCheckIn == nil || !status.LastCheckIn.OK || strings.Contains(out, "signers_damaged") {
			return errors.New(out)
		}
		return nil
	})
}
