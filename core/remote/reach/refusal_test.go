package reach

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestServerThatHangsUpRefusesLogin(t *testing.T) {
	for code, want := range map[string]bool{wire.CodeAuthFailed: true, wire.CodeHungUp: true, "unreachable": false, "host_key_changed": false} {
		link := &linkedTarget{earlyLoginErr: fault.New(fault.Unreachable, code, "failed")}
		if got := ProbeLoginRefused(t.Context(), link); got != want {
			t.Errorf("%s: refused is %t, want %t", code, got, want)
		}
	}
}
