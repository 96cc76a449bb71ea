package bolt

import (
	"syscall"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
)

func TestReserveIsUsedByImportance(t *testing.T) { // R23
	memberList := audit.Event{Action: "order.submit", Detail: map[string]string{"kind": wire.KindSigners}}
	for _, c := range []struct {
		name       string
		events     []audit.Event
		leastSpare int64 // in percent of the reserve
	}{
		{"a label", []audit.Event{{Action: "machine.label"}}, 100},
		{"an order that replaces another", []audit.Event{{Action: "order.end"}, {Action: "order.submit"}}, 100},
		{"check-in times", nil, 75},
		{"a login", []audit.Event{{Action: "person.login"}}, 50},
		{"an owner's login", []audit.Event{{Action: "person.login", IsOwnerLogin: true}}, 25},
		{"a new member list", []audit.Event{memberList}, 50},
		{"a rotation of the gate token", []audit.Event{{Action: "rotation.start"}}, 50},
		{"a deletion that ends orders", []audit.Event{{Action: "order.end"}, {Action: "machine.delete"}}, 0},
		{"a key removal", []audit.Event{{Action: "person.key_remove"}}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var p opPriority
			for _, e := range c.events {
				p.add(e)
			}
			for _, spare := range []int64{max(c.leastSpare-1, 0), c.leastSpare} {
				r := diskReserve{targetBytes: 100, spareBytes: spare, shortage: syscall.ENOSPC}
				if got, want := r.admit(p.value()) == nil, spare >= c.leastSpare; got != want {
					t.Errorf("with %d%% left: admitted is %v, want %v", spare, got, want)
				}
			}
		})
	}
}
