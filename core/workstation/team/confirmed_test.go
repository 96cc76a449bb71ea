package team

import (
	"crypto/ed25519"
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestOnlyKeyThatNeverCountedNeedsNoConfirmation(t *testing.T) { // R49
	on := func(address string) wire.Signer {
		return wire.Signer{Fingerprint: "stu", Limits: &wire.SignerLimits{OnMachineTags: []string{wire.MachineTagFromAudience(address)}}}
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
		report := wire.MachineSigners{
			Signers:    []wire.ReportedSigner{{Fingerprint: c.signer, Kind: wire.SignerLimited}},
			TeamReport: &wire.TeamReport{FormerKeysWithLogins: c.logins},
		}
		if neverHadAccess(c.rights, c.address, report) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}

type testKey struct{ signer ssh.Signer }

func (k testKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }
func (k testKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

// chainOf signs one list for each roster, with a further administrator.
func chainOf(t *testing.T, rosters ...teamlist.Roster) *teamlist.Membership {
	t.Helper()
	signer, signerErr := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	teamKey, keyErr := depot.NewAgeKey()
	if err := errors.Join(signerErr, keyErr); err != nil {
		t.Fatal(err)
	}

	var update teamlist.Update
	var previous []*teamlist.SignedList
	for _, roster := range rosters {
		list := teamlist.List{TeamID: strings.Repeat("A", 26), VersionNumber: 1, TeamAgeKey: teamKey.PublicKey(), Roster: roster.Clone()}
		list.Members = append(list.Members, teamlist.Member{Name: "founder", Admin: true, Keys: []string{signerfile.FullAccessSigner(signer.PublicKey()).PublicKey}})
		signed, err := teamlist.SignList(list, testKey{signer}, previous...)
		if err != nil {
			t.Fatal(err)
		}
		previous = []*teamlist.SignedList{signed}
		update = teamlist.Update{FirstListDigest: signed.FirstListDigest(), HeadDigest: signed.Digest, Lists: append(update.Lists, signed.File)}
	}

	inForce, err := teamlist.FromTrustedUpdate(update)
	if err != nil {
		t.Fatal(err)
	}

	return inForce
}

func TestMachineConfirmsRemoval(t *testing.T) { // R49
	former := func(word string, at int64) teamlist.FormerKey {
		return teamlist.FormerKey{MemberName: word, Fingerprint: fp(word), RemovedAt: time.Unix(at, 0)}
	}
	viewer := signerOf("viewer")
	viewer.OrdersOnly = true
	viewer.Limits = &wire.SignerLimits{ViewOnly: true}

	inForce := chainOf(t,
		teamlist.Roster{
			Members:    []teamlist.Member{{Name: "viewer", Keys: []string{teamdir.FormatKeyLine(viewer, "viewer")}}},
			FormerKeys: []teamlist.FormerKey{former("ira", 1), former("kept", 2)},
		},
		teamlist.Roster{FormerKeys: []teamlist.FormerKey{former("ira", 2), former("kept", 2), former("viewer", 2)}, KeptOutsideKeys: []string{fp("kept")}})

	before := string(inForce.Lists()[0].Digest)
	after := string(inForce.CurrentList.Digest)
	for name, test := range map[string]struct{ key, list, detail, want string }{
		"has the removal":             {"ira", after, "", ""},
		"has only an earlier removal": {"ira", before, "", "maybe"},
		"has an unknown list":         {"ira", "other", "", "maybe"},
		"has signed nothing":          {"ira", "", "", "maybe"},
		"incomplete report":           {"ira", after, "incomplete", "maybe"},
		"still has the key":           {"ira", after, "signer", "still"},
		"authorized_keys":             {"ira", after, "login", "login"},
		"kept in authorized_keys":     {"kept", after, "login", ""},
		"viewer":                      {"viewer", before, "", ""},
		"viewer, unknown list":        {"viewer", "other", "", "maybe"},
		"viewer, nothing signed":      {"viewer", "", "", "maybe"},
		"viewer, incomplete report":   {"viewer", before, "incomplete", "maybe"},
		"this computer has no lists":  {"viewer", after, "no lists", "maybe"},
	} {
		c := signerAudit{listsInForce: inForce, machineNamesByID: map[string]string{"m": "m"}}
		var report wire.MachineSigners
		if test.list != "" {
			report.TeamReport = &wire.TeamReport{MemberListDigest: test.list}
		}

		switch test.detail {
		case "incomplete":
			report.Incomplete = true
		case "signer":
			report.Signers = reportWith(test.key).Signers
		case "login":
			report.TeamReport.FormerKeysWithLogins = []string{fp(test.key)}
		case "no lists":
			c.listsInForce = nil
		}

		c.reportsByMachine = map[string]wire.MachineSigners{"m": report}
		key := c.removalStatus(former(test.key, 2))
		got := strings.Repeat("still", len(key.StillAcceptedBy)) + strings.Repeat("maybe", len(key.MaybeAcceptedBy)) + strings.Repeat("login", len(key.MachinesWithSSHLogins))
		if got != test.want || (c.machinesWithUnknownList() != nil) != (test.list == "other") {
			t.Errorf("%s: got %q, and %q on another side", name, got, c.machinesWithUnknownList())
		}
	}
}

func TestUnexplainedSigners(t *testing.T) { // R49
	inForce := chainOf(t, office().MemberList.Roster)
	for name, test := range map[string]struct {
		inForce *teamlist.Membership
		signer  string
		want    int
	}{
		"a member":                      {inForce, "dana", 0},
		"a stranger":                    {inForce, "zed", 1},
		"a limited key with all rights": {inForce, "stu", 1},
		"a former key":                  {inForce, "ira", 0},
		"a kept key":                    {inForce, "kept", 0},
		"before the first removal":      {chainOf(t, teamlist.Roster{}), "zed", 0},
		"without lists":                 {nil, "zed", 0},
	} {
		c := signerAudit{listsInForce: test.inForce, machineNamesByID: map[string]string{"m": "m"}, reportsByMachine: map[string]wire.MachineSigners{"m": reportWith(test.signer)}}
		if got := c.unexplainedKeys(); len(got) != test.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
