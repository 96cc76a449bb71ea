package team

import (
	"bytes"
	"crypto/ed25519"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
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
		if got := DescribeSignerChanges(list, nil, test.exact, test.report, nil); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestDifferenceIncludesLimits(t *testing.T) {
	key, err := ssh.NewPublicKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{1}, ed25519.SeedSize)).Public())
	if err != nil {
		t.Fatal(err)
	}

	allowing := func(command string) teamlist.Roster {
		signer := signerfile.FullAccessSigner(key)
		signer.OrdersOnly = true
		signer.Limits = &wire.SignerLimits{AllowedCommands: [][]string{{command}}}
		return teamlist.Roster{Members: []teamlist.Member{{Name: "ci", Keys: []string{teamlist.Key{Signer: signer}.SignerFileLine()}}}}
	}
	chain := chainOf(t, allowing("true"), allowing("uptime"))
	list := signerfile.TeamList{Signers: chain.Signers()}

	report := wire.MachineSigners{CheckInAgeS: new(1.0)}
	for _, s := range list.Signers {
		report.Signers = append(report.Signers, wire.ReportedSigner{Fingerprint: s.Fingerprint, Kind: s.Kind()})
	}

	for digest, want := range map[teamlist.Digest]string{
		chain.CurrentList.FirstListDigest(): "change the limits of ci",
		chain.CurrentList.Digest:            "no difference",
		"unknown":                           "send the current limits of ci",
	} {
		report.TeamReport = &wire.TeamReport{MemberListDigest: string(digest)}
		if got := DescribeSignerChanges(list, chain, false, report, nil); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
