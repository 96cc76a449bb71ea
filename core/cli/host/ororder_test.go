package host

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

func TestDryRunPromisesNoOrderToAnOldAgent(t *testing.T) {
	r := choreRun{chore: chore{spec: restartSpec, asOrder: restartOrder}, rows: map[string]wire.Machine{"old": {}}}
	outcome, err := r.wouldDo(t.Context(), &fanout.One{Machine: fanout.Machine{ID: "old", Link: &operator.Link{}}})
	if want := "would restart, only if SSH works"; err != nil || outcome.Words != want {
		t.Errorf("with a link: got %q and %v, want %q", outcome.Words, err, want)
	}
	if _, err := r.wouldDo(t.Context(), &fanout.One{Machine: fanout.Machine{ID: "old"}}); err == nil {
		t.Error("without a link: want an error")
	}
}

func TestMachineThatHasNotJoinedIsNotCalledTooOld(t *testing.T) {
	r := choreRun{chore: chore{asOrder: restartOrder}, rows: map[string]wire.Machine{"new": {Presence: wire.Never}}}
	if _, err := r.orderFor("new"); err == nil || !strings.Contains(err.Error(), "never checked in") {
		t.Errorf("got %v, want an error that says that the machine has never checked in", err)
	}
}
