package cli

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestKeyForOtherMachinesIsNotCalledAdded(t *testing.T) {
	on := func(address string) *wire.SignerLimits {
		return &wire.SignerLimits{OnMachineTags: []string{wire.MachineTagFromAudience(address)}}
	}
	got := signersValidFor("here", []wire.Signer{{Comment: "dana"}, {Comment: "stu", Limits: on("there")}, {Comment: "ira", Limits: on("here")}})
	if len(got) != 2 || got[1].Comment != "ira" {
		t.Errorf(`signersValidFor: got %v, want 2 entries and got[1].Comment = "ira"`, got)
	}
}
