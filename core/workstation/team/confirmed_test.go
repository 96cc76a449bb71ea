package team

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyKeyThatNeverCountedNeedsNoConfirmation(t *testing.T) { // R49
	on := func(address string) wire.Signer {
		return wire.Signer{Fingerprint: "stu", Limits: &wire.SignerLimits{On: []string{wire.MachineTag(address)}}}
	}
	elsewhere := []wire.Signer{on("there")}
	for name, c := range map[string]struct {
		rights  []wire.Signer
		address string
		signer  string
		logins  []string
		want    bool
	}{
		"limited to others":  {elsewhere, "here", "sam", nil, true},
		"counted earlier":    {append(elsewhere, on("here")), "here", "sam", nil, false},
		"in no list":         {nil, "here", "sam", nil, false},
		"unknown address":    {elsewhere, "", "sam", nil, false},
		"on the machine":     {elsewhere, "here", "stu", nil, false},
		"in authorized_keys": {elsewhere, "here", "sam", []string{"stu"}, false},
	} {
		report := wire.MachineSigners{Signers: []wire.ReportedSigner{{Fingerprint: c.signer, Kind: wire.SignerLimited}}, Team: &wire.TeamReport{Logins: c.logins}}
		if neverCounted(c.rights, c.address, report) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}
