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
		kind    wire.SignerKind
		logins  []string
		want    bool
	}{
		"limited to others":   {elsewhere, "here", wire.SignerLimited, nil, true},
		"counted earlier":     {append(elsewhere, on("here")), "here", wire.SignerLimited, nil, false},
		"in no list":          {nil, "here", wire.SignerLimited, nil, false},
		"unknown address":     {elsewhere, "", wire.SignerLimited, nil, false},
		"full on the machine": {elsewhere, "here", wire.SignerFull, nil, false},
		"in authorized_keys":  {elsewhere, "here", wire.SignerLimited, []string{"stu"}, false},
	} {
		report := wire.MachineSigners{Signers: []wire.ReportedSigner{{Fingerprint: "stu", Kind: c.kind}}, Team: &wire.TeamReport{Logins: c.logins}}
		if neverCounted(c.rights, c.address, report) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}
