package team

import (
	"testing"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

func TestDifference(t *testing.T) {
	list := signerfile.TeamList{Signers: []wire.Signer{{Fingerprint: "dana", Comment: "dana"}}, RemovedFingerprints: []string{"ira"}}
	report := func(keys ...string) wire.MachineSigners {
		r := wire.MachineSigners{CheckInAgeS: new(1.0)}
		for _, key := range keys {
			r.Signers = append(r.Signers, wire.ReportedSigner{Fingerprint: key, Kind: wire.SignerFull})
		}
		return r
	}

	withKind := func(kind wire.SignerKind) wire.MachineSigners {
		r := report("dana")
		r.Signers[0].Kind = kind
		return r
	}

	for name, test := range map[string]struct {
		report wire.MachineSigners
		exact  bool
		want   string
	}{
		"no report":             {wire.MachineSigners{}, false, "the signers are not known"},
		"an incomplete report":  {wire.MachineSigners{CheckInAgeS: new(1.0), Incomplete: true}, false, "the signers are not known"},
		"other rights":          {withKind(wire.SignerLimited), false, "add dana"},
		"unstated rights":       {withKind(wire.SignerUnstated), false, "no difference"},
		"only another signer":   {report("zed"), true, "add dana; remove zed"},
		"no signer":             {report(), false, "add dana"},
		"the team's keys":       {report("dana"), false, "no difference"},
		"a former key":          {report("dana", "ira"), false, "remove ira"},
		"another signer":        {report("dana", "zed"), false, "keep the other signer zed"},
		"another signer, exact": {report("dana", "zed"), true, "remove zed"},
	} {
		if got := DescribeSignerChanges(list, test.exact, test.report, nil); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
