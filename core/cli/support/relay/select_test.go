package relay

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

var (
	kiosk = lookup.Machine{ID: "m_1", Name: "kiosk"}

	errPlaneDown = fault.New(fault.Unreachable, "plane_unreachable", "the plane is not responding")
	errLoggedOut = fault.New(fault.NeedPerson, wire.CodeLoginRequired, "your login has expired")
	errForbidden = fault.New(fault.Refused, wire.CodeForbidden, "the token cannot read machines")
)

// codeOf returns "" for nil.
func codeOf(err error) string {
	if err == nil {
		return ""
	}
	return fault.Of(err).Code
}

func TestWhyNoRelay(t *testing.T) {
	for _, tc := range []struct {
		name, presence string
		isStored       bool
		planeErr       error
		want           string
	}{
		{name: "present", presence: wire.Present},
		{name: "absent", presence: wire.Absent, want: wire.Absent},
		{name: "absent with an old relay", presence: wire.Absent, isStored: true, want: wire.Absent},
		{name: "never checked in", presence: wire.Never, want: wire.Absent},
		{name: "slow plane"},
		{name: "plane is down", planeErr: errPlaneDown, want: "plane_unreachable"},
		{name: "plane is down, but the relay is open", planeErr: errPlaneDown, isStored: true},
		{name: "login expired", planeErr: errLoggedOut, want: wire.CodeLoginRequired},
		{name: "token cannot read machines", planeErr: errForbidden},
	} {
		if err := whyNoRelay(kiosk, tc.presence, tc.isStored, tc.planeErr); codeOf(err) != tc.want {
			t.Errorf("%s: got error %v, want code %q", tc.name, err, tc.want)
		}
	}
}

func TestStoppedMachineFailsAlthoughItIsPresent(t *testing.T) {
	for state, want := range map[string]string{wire.LifecycleRunning: "", wire.LifecycleStopped: wire.Absent} {
		row := wire.Machine{Presence: wire.Present, Lifecycle: wire.MachineLifecycle{State: state}}
		if err := whyNoRelay(kiosk, presenceOrStopped(row), true, nil); codeOf(err) != want {
			t.Errorf("%s: got error %v, want code %q", state, err, want)
		}
	}
}
