package batch

import (
	"errors"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestNameOnPlaneMustMatchWorkstation(t *testing.T) { // R37, R48
	for known, want := range map[string]bool{"web": true, "db": false} {
		r := newResults(t)
		r.must(r.plane.MachineKeys().SaveAudienceKey(r.machine, localstate.AudienceKeyRecord{MachineName: known}))
		listed := wire.Machines{Schema: wire.SchemaMachines, Machines: []wire.Machine{{ID: r.machine, Name: "web"}}}
		c := &Client{Finder: &Finder{Plane: r.plane, Client: clientOfPlane(t, listed)}}
		m, findErr := c.FindMachineCheckingName(t.Context(), "web")
		_, eachErr := c.VerifiedEachReceiver(m, orderformat.AudienceKey{}, true)
		if (findErr == nil) != want || (eachErr == nil) != want {
			t.Errorf("known as %s: got %v for an order, %v for a per-machine file", known, findErr, eachErr)
		}
	}
}

func TestPerMachineFileRequiresConfirmedMachine(t *testing.T) { // R7, R48
	r := newResults(t)
	r.must(r.plane.MachineKeys().SaveAudienceKey(r.machine, localstate.AudienceKeyRecord{MachineName: "web"}))
	for label, want := range map[string]bool{"site": true, naming.UnconfirmedLabel: false} {
		c := &Client{Finder: &Finder{Plane: r.plane}, PreviewLabelsByMachine: map[string]map[string]string{r.machine: {label: "x"}}}
		if _, err := c.VerifiedEachReceiver(lookup.Machine{ID: r.machine, Name: "web"}, orderformat.AudienceKey{}, true); (err == nil) != want {
			t.Errorf("label %s: got %v, want allowed %t", label, err, want)
		}
	}
}

func TestSkippedMachineGetsNoOrder(t *testing.T) { // R48
	r := newResults(t)
	key, err := orderformat.NewDecryptionKey()
	r.must(err)
	r.must(r.plane.MachineKeys().SaveAudienceKey(r.machine, localstate.AudienceKeyRecord{Value: strings.Repeat("a1", 32) + "." + key.Recipient()}))
	c := &Client{Finder: &Finder{Plane: r.plane}}
	for _, want := range []error{nil, errors.New("disputed label")} {
		if _, err := c.findAudienceKey(t.Context(), lookup.Machine{ID: r.machine, SkipErr: want}); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestRetryRequiresSignersAccessToMachines(t *testing.T) { // R52
	for _, outside := range [][]string{nil, {"web"}} {
		job := &Job{}
		job.Work.Argv = []wire.Exact{"true"}
		rights := signerRights{key: &wire.Signer{}, inaccessibleMachines: outside}
		if err := rights.checkAndApplyLimits(job, time.Now()); (err == nil) != (outside == nil) {
			t.Errorf("no access to %v: got %v", outside, err)
		}
	}
}

func TestPerMachineFileRequiresUniqueName(t *testing.T) { // R48
	for otherName, want := range map[string]string{"db": "", "web": localstate.CodeNameTaken} {
		id := wire.NewMachineID()
		p := statetest.NewPlaneInTeam(t, wire.Machine{ID: id, Name: "web"}, wire.Machine{ID: wire.NewMachineID(), Name: otherName})
		if err := p.MachineKeys().SaveAudienceKey(id, localstate.AudienceKeyRecord{MachineName: "web"}); err != nil {
			t.Fatal(err)
		}

		c := &Client{Finder: &Finder{Plane: p}}
		if _, err := c.VerifiedEachReceiver(lookup.Machine{ID: id, Name: "web"}, orderformat.AudienceKey{}, true); fault.CodeOf(err) != want {
			t.Errorf("beside %s: got %v, want code %q", otherName, err, want)
		}
	}
}
