package machine

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOverviewFitsInTenLines(t *testing.T) {
	some := []wire.MachinePlace{{Name: strings.Repeat("x", 63), ID: clitest.IDWeb}}
	rows := concerns(wire.Overview{Machines: wire.MachineCounts{All: 9, Silent: 2, Blocked: 2, Clones: 2, Never: 2}, Silent: some, Blocked: some, Clones: some, Never: some,
		FailedOrders: 1, StuckOrders: 1, Stuck: some, Stragglers: map[string]int{wire.MaterialURL: 1, wire.MaterialTrust: 1}, GateRefused: &wire.GateRefused{}, CannotWrite: true,
		Expiring: []wire.Expiry{{Kind: wire.ExpiryRoot}}}, nil)
	// The overview prints one line before the rows and one after, so eight rows make ten lines.
	if len(rows) != 8 {
		t.Error(rows)
	}
}

func TestOverviewNamesMachineWithStuckOrders(t *testing.T) {
	rows := concerns(wire.Overview{Machines: wire.MachineCounts{All: 1, Accepting: 1}, StuckOrders: 1, Stuck: []wire.MachinePlace{{Name: "kiosk", ID: clitest.IDWeb}}}, nil)
	if len(rows) != 1 || !slices.Equal(rows[0], []string{"  1 with stuck orders: kiosk", "fleet order ls --machine kiosk"}) {
		t.Error(rows)
	}
}

func TestOverviewNamesExpiringCertificateBeforeToken(t *testing.T) {
	rows := concerns(wire.Overview{Machines: wire.MachineCounts{All: 1, Accepting: 1},
		Expiring: []wire.Expiry{{Kind: wire.ExpiryToken, Name: "ci"}, {Kind: wire.ExpiryCertificate}}}, nil)
	if len(rows) != 1 || !slices.Equal(rows[0], []string{"  the plane's certificate expires on 0001-01-01 (+1)", "planed status --data DIR"}) {
		t.Error(rows)
	}
}

func TestOverviewFollowsConcernsOfPlane(t *testing.T) {
	kiosk := []wire.MachinePlace{{Name: "kiosk", ID: clitest.IDWeb}}
	asleep := wire.Overview{Machines: wire.MachineCounts{All: 1, Silent: 1}, Silent: kiosk, Concerns: []wire.Concern{}}
	if rows := concerns(asleep, nil); rows[0][0] != "Nothing needs attention." {
		t.Errorf("a machine that may be silent gives %q", rows)
	}
	rows := concerns(wire.Overview{Machines: wire.MachineCounts{All: 2, Stopped: 1}, PausedBatches: []wire.Batch{{ID: "patch", Submitter: "dana"}},
		Concerns: []wire.Concern{{Kind: wire.ConcernDown, Count: 1, First: kiosk}, {Kind: wire.ConcernHealth, Count: 2, First: kiosk}}}, nil)
	want := [][]string{
		{"  1 batch is paused: patch", "fleet order show dana:patch"},
		{"  1 not back from a shutdown: kiosk", "fleet ls --lifecycle stopped"},
		{"  2 failing a health check: kiosk, …", "fleet ls --blocker health_failing"},
	}
	if !slices.EqualFunc(rows, want, slices.Equal) {
		t.Errorf("got %q", rows)
	}
}
