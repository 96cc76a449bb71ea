package team

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestAccessOfKeysAndLogins(t *testing.T) {
	var records AccessRecords
	records.Persons.Persons = []wire.Person{account("dana owner dana"), account("stu limited stu old locked"), account("zed member zed")}
	records.SignersByMachine = map[string]wire.MachineSigners{"m": reportWith("dana", "stu")}
	var got []string
	for _, a := range ListAccess(office(), []teamdir.Machine{{ID: "m"}}, records, time.Now()) {
		got = append(got, strings.TrimSpace(a.HolderName+" "+a.Role+" "+a.PlaneRole))
	}
	want := []string{"dana administrator owner", "dana member", "mo member", "mo limited", "stu limited", "stu signer", "zed person member"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestMachinesOfKey(t *testing.T) {
	moor := map[string]string{"site": "moor"}
	machines := []teamdir.Machine{{ID: "a", AudienceKey: "a", Labels: moor}, {ID: "b", AudienceKey: "b", Labels: moor}}
	for name, test := range map[string]struct {
		limits *wire.SignerLimits
		want   Access
	}{
		"a member": {nil, Access{Everywhere: true}},
		"a viewer": {&wire.SignerLimits{ViewOnly: true}, Access{Everywhere: true}},
		"a fetch":  {&wire.SignerLimits{FetchDirs: []string{"/srv"}}, Access{Everywhere: true, OlderAgentMachines: []string{"b"}}},
		"a selector": {&wire.SignerLimits{OnMachineTags: []string{wire.MachineTagFromAudience("a")}, SourceSelector: "site=moor"},
			Access{Machines: []string{"a"}, Selector: "site=moor", MatchesLackingAccess: []string{"b"}}},
	} {
		var got Access
		got.fillMachineCoverage(wire.Signer{Limits: test.limits}, machines, map[string]string{"b": "b"})
		if !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestUnlistedSignerEndsWithItsLastMachine(t *testing.T) {
	var never wire.Time
	early := wire.Time{Time: time.Unix(1, 0)}
	late := wire.Time{Time: time.Unix(2, 0)}
	until := func(end wire.Time) wire.MachineSigners {
		report := reportWith("zed")
		report.ValidUntilByKey = map[string]wire.Time{fp("zed"): end}
		return report
	}

	for _, test := range []struct{ a, b, want wire.Time }{{early, late, late}, {late, early, late}, {never, late, never}, {late, never, never}} {
		reports := map[string]wire.MachineSigners{"a": until(test.a), "b": until(test.b)}
		got := signersBeyondList(office(), []teamdir.Machine{{ID: "a"}, {ID: "b"}}, reports)
		if len(got) != 1 || got[0].Until != test.want {
			t.Errorf("%v and %v: got %+v", test.a, test.b, got)
		}
	}
}

func TestMachineWidensKey(t *testing.T) {
	ascending := []wire.SignerKind{wire.SignerUnstated, wire.SignerLimited, wire.SignerOrdersOnly, wire.SignerFull}
	for listed := 1; listed < len(ascending); listed++ {
		for reported := range ascending {
			if got := grantsMoreThanListed(ascending[listed], ascending[reported]); got != (reported > listed) {
				t.Errorf("%s in the list, %s on the machine: got %t", ascending[listed], ascending[reported], got)
			}
		}
	}
}

func TestExpiringKeys(t *testing.T) {
	now := time.Date(2027, 6, 1, 0, 0, 0, 0, time.UTC)
	endsIn := func(word string, days int) string {
		key := signerOf(word)
		key.OrdersOnly = true
		key.Limits = &wire.SignerLimits{ValidUntil: wire.Time{Time: now.AddDate(0, 0, days)}}
		return teamdir.FormatKeyLine(key, word)
	}

	v := &teamdir.View{}
	v.MemberList.Members = []teamlist.Member{
		{Name: "ana", Keys: []string{endsIn("ended", -1), endsIn("soon", 5), endsIn("later", 50)}},
		{Name: "ben", Keys: []string{endsIn("ben", 2)}},
	}

	got := ExpiringKeys(v, now)
	if len(got) != 2 || got[0].OtherKeyExpiryDiffers || got[1].KeyFingerprint != fp("soon") || !got[1].OtherKeyExpiryDiffers {
		t.Errorf("got %+v", got)
	}
}
