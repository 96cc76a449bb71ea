package team

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestGrantAtPlane(t *testing.T) { // R46
	for name, test := range map[string]struct {
		member, atPlane string
		demote          bool
		want            string
	}{
		"new administrator":                {"dana", "zed member zed", false, "dana owner"},
		"new limited member":               {"stu", "zed member zed", false, "stu limited"},
		"found by key":                     {"mo", "moritz operator mo", false, "moritz operator"},
		"somebody else has added her key":  {"mo", "zed operator zed mo<zed", false, "mo operator"},
		"the added key has logged in":      {"mo", "zed operator zed mo<zed used", false, "zed operator"},
		"added under her own name":         {"mo", "mo operator old mo<old", false, "mo operator"},
		"namesake with another key":        {"mo", "mo operator zed", false, "refused"},
		"namesake with only a token":       {"mo", "mo operator token", false, "refused"},
		"empty account":                    {"mo", "mo member", false, "mo operator"},
		"only a key that she has added":    {"mo", "mo member new<mo token", false, "mo operator"},
		"owner stays":                      {"mo", "mo owner mo", false, "mo owner"},
		"owner is demoted":                 {"mo", "mo owner mo", true, "mo operator"},
		"owner becomes limited":            {"stu", "stu owner stu", false, "stu limited limits"},
		"locked owner returns as a member": {"mo", "mo owner locked new<mo", false, "mo operator unlock drop"},
		"stays limited":                    {"stu", "stu limited stu", false, "stu limited"},
		"returns with her key":             {"stu", "stu limited stu locked", false, "stu limited unlock"},
		"locked for another reason":        {"mo", "mo operator mo locked", false, "refused"},
		"limited key beside a full key":    {"mo", "mo operator mo phone", false, "mo operator drop"},
		"account of two members":           {"mo", "mo operator mo stu", false, "refused"},
		"limit would reach an unknown key": {"stu", "stu operator stu zed", false, "refused"},
		"role would reach an unknown key":  {"dana", "dana operator dana zed", false, "refused"},
	} {
		g, err := PlanLoginGrant(office(), nil, test.member, []wire.Person{account(test.atPlane)}, test.demote)
		got := g.PlaneUser + " " + g.Request.Role
		if g.BecomesLimited {
			got += " limits"
		}
		if g.Unlock {
			got += " unlock"
		}

		got += strings.Repeat(" drop", len(g.KeysToDrop))
		if fault.CodeOf(err) == wire.CodeConflict {
			got = "refused"
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestReleasesOfKeyAtPlane(t *testing.T) { // R46
	till := []string{"till"}
	here := []string{wire.MachineTagFromAudience("here")}
	for name, test := range map[string]struct {
		limits             wire.SignerLimits
		releases, machines int
	}{
		"no release":          {wire.SignerLimits{OnMachineTags: here}, 0, 0},
		"all machines":        {wire.SignerLimits{PublishableReleases: till}, 1, 0},
		"one machine":         {wire.SignerLimits{PublishableReleases: till, OnMachineTags: here}, 1, 1},
		"its machine is gone": {wire.SignerLimits{PublishableReleases: till, OnMachineTags: []string{"gone"}}, 0, 0},
	} {
		got := toPlaneAccessKey(limitedTo(test.limits).Signer, []teamdir.Machine{{ID: "m", AudienceKey: "here"}})
		if len(got.PublishableReleases) != test.releases || len(got.ReleaseMachineIDs) != test.machines {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestLeaverAtPlane(t *testing.T) { // R49
	for name, test := range map[string]struct{ removed, atPlane, want string }{
		"her key beside another":        {"ira", "irina member ira zed", "yes"},
		"only a key that she has added": {"ira", "irina member new<ira", "yes"},
		"her name without keys":         {"ira", "ira member", "yes"},
		"her name with another key":     {"ira", "ira member zed", "maybe"},
		"her key beside a member's":     {"ira", "mo member mo ira", "maybe"},
		"only a token":                  {"ira", "zed member token", "maybe"},
		"somebody else":                 {"ira", "zed member zed token", "no"},
		"an empty account":              {"ira", "zed member", "no"},
		"a locked namesake":             {"ira", "ira member zed locked", "no"},
		"a namesake whose key is kept":  {"ira", "ira member kept", "no"},
		"still a member":                {"mo", "mo member", "no"},
	} {
		got := "no"
		if person := account(test.atPlane); IsDepartedMember(office(), test.removed, person) {
			got = "yes"
		} else if MayBeDepartedMember(office(), test.removed, person) {
			got = "maybe"
		}
		if got != test.want {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

func TestOnlyOwner(t *testing.T) {
	for _, test := range []struct {
		person, other string
		want          bool
	}{
		{"ira owner", "mo operator", true},
		{"ira owner", "mo owner locked", true},
		{"ira owner", "mo owner", false},
		{"ira operator", "mo operator", false},
	} {
		person := account(test.person)
		if got := isOnlyOwner(person, []wire.Person{person, account(test.other)}); got != test.want {
			t.Errorf("%s beside %s: got %t", test.person, test.other, got)
		}
	}
}
