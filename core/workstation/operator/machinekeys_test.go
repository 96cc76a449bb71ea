package operator

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestKeyBindsLaterOrdersUntilAgentStopsSigning(t *testing.T) { // R39
	p := &Plane{dir: t.TempDir()}
	machine := wire.NewMachineID()
	key, _ := machinekey.Derive(secret.Of("seed"), "one")
	learn := func(id wire.Identity) {
		if _, err := p.LearnAddress(machine, id); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(order string, want machinekey.Public) {
		t.Helper()
		if got, err := p.OrderSigner(machine, order, order); got != want || err != nil {
			t.Errorf("order %s needs %q, want %q: %v", order, got, want, err)
		}
	}
	for order, from := range map[string]time.Duration{"earlier": -time.Hour, "later": time.Hour} {
		s := &Submission{Batch: order, Order: order, FirstOrder: order, At: time.Now().Add(from), Machines: []string{machine}, Work: Work{Argv: []wire.Exact{"true"}}}
		if err := p.KeepSubmission(&LocalRecord{Submission: *s}); err != nil {
			t.Fatal(err)
		}
	}
	learn(wire.Identity{OrderAudience: "a", OrderRecipient: "r", SigningKey: string(key.Public())})
	learn(wire.Identity{}) // an agent that has just started
	expect("earlier", "")
	expect("later", key.Public())
	expect("of-a-colleague", key.Public())
	learn(wire.Identity{OrderAudience: "a", OrderRecipient: "r"})
	expect("later", "")
}
