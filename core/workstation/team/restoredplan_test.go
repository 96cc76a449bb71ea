package team

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestRestoreWaitsForMachinesThatWerePresent(t *testing.T) {
	const back, restore, backup, asleep = 5, 60, 86400, 900000
	for want, silent := range map[string]map[string]float64{
		"":       {"logger": back, "laptop": asleep},
		"logger": {"logger": backup + 30, "laptop": back},
		"laptop": {"laptop": asleep},
	} {
		if got := strings.Join(machinesToAwait(silent, restore, backup), " "); got != want {
			t.Errorf("%v: got %q, want %q", silent, got, want)
		}
	}
}

func TestRestoredPlaneRepeatsRemovals(t *testing.T) { // R54
	token := func(name, owner string, created int64) wire.Token {
		return wire.Token{Name: name, Owner: owner, CreatedAt: wire.Time{Time: time.Unix(created, 0)}}
	}

	for name, test := range map[string]struct {
		atPlane string
		token   wire.Token
		want    revocations
	}{
		"has left":                     {"ira member ira", wire.Token{}, revocations{lockUser: true}},
		"is locked":                    {"ira member ira locked", wire.Token{}, revocations{}},
		"loses a key":                  {"mo member mo ira", token("own", "mo", 1), revocations{keys: []string{fp("ira")}, tokens: []string{"own"}}},
		"own token":                    {"mo member mo", token("own", "mo", 1), revocations{}},
		"token of a removed job":       {"mo member mo", token("ira", "mo", 1), revocations{tokens: []string{"ira"}}},
		"token from after the removal": {"mo member mo", token("ira", "mo", 200), revocations{}},
		"token of another owner":       {"mo member mo", token("ira", "dana", 1), revocations{}},
	} {
		if got := planRevocations(office(), account(test.atPlane), []wire.Token{test.token}); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestRoleSinceBackup(t *testing.T) { // R54
	people := office().People
	now := map[string]teamdir.Person{RoleAdmin: people[0], RoleMember: people[1], RoleLimited: people[2]}
	for _, test := range []struct {
		was, is           string
		promoted, demoted bool
	}{
		{"", RoleAdmin, true, false},
		{RoleMember, RoleAdmin, true, false},
		{RoleAdmin, RoleAdmin, false, false},
		{RoleAdmin, RoleMember, false, true},
		{RoleMember, RoleMember, false, false},
		{RoleMember, RoleLimited, false, true},
		{RoleLimited, RoleLimited, false, false},
	} {
		member := now[test.is]
		saved := &teamlist.SignedList{}
		saved.Members = []teamlist.Member{{Name: "zed", Keys: []string{keyLineOf("zed", "")}}}
		if was, listed := now[test.was]; listed {
			saved.Members = append(saved.Members, teamlist.Member{Name: member.Name, Admin: was.Admin, Keys: []string{was.Keys[0].SignerLine}})
		}
		lists := []*teamlist.SignedList{saved}
		if wasPromoted(member, lists) != test.promoted || wasDemoted(member, lists) != test.demoted {
			t.Errorf("want %+v", test)
		}
	}
}

func TestRestoredPlaneGetsSignedLabels(t *testing.T) { // R54
	entry := teamdir.Machine{Labels: map[string]string{"same": "1", "changed": "2", "empty": ""}}
	atPlane := map[string]string{"same": "1", "changed": "1", "removed": "1", "unsigned": "1"}
	got := planLabelRepair(entry, atPlane, func(_, key string) bool { return key != "unsigned" })
	want := wire.LabelRequest{Set: map[string]string{"changed": "2", "empty": ""}, RemoveKeys: []string{"removed"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}

func TestRestoreKeepsWhatOwnerHasNarrowed(t *testing.T) { // R54
	for _, test := range []struct {
		atPlane  string
		promoted bool
		want     string
	}{
		{"member", false, "member"},
		{"member", true, "operator"},
		{"limited", false, "operator"},
		{"owner", false, "operator"},
	} {
		request := wire.AccessRequest{Role: wire.RoleOperator}
		for _, word := range []string{"mo", "new", "removed"} {
			request.Keys = append(request.Keys, wire.AccessKey{PublicKey: keyLineOf(word, "")})
		}
		got := preserveOwnerRestrictions(request, account("mo "+test.atPlane+" mo"), test.promoted, func(key string) bool { return key == fp("new") })
		if got.Role != test.want || len(got.Keys) != 2 {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestLoginAtRestoredPlane(t *testing.T) { // R54
	changed := changesSinceBackup{changed: true}
	demoted := changesSinceBackup{changed: true, demoted: true}
	mo := new(account("mo operator"))

	locked := new(account("mo operator locked"))
	for name, test := range map[string]struct {
		facts loginFacts
		want  loginRepair
	}{
		"invited since the backup":  {loginFacts{changesSinceBackup: changed, wasGivenLogin: true}, applyMemberList},
		"never invited":             {loginFacts{changesSinceBackup: changed}, reportNoLogin},
		"removed before the backup": {loginFacts{wasGivenLogin: true}, reportNoLogin},
		"unchanged":                 {loginFacts{planeUser: mo}, addOwnKeys},
		"has returned":              {loginFacts{changesSinceBackup: changed, planeUser: locked}, applyMemberList},
		"open, missing":             {loginFacts{changesSinceBackup: changed, wasGivenLogin: true, planeInUse: true}, reportNoLogin},
		"open, changed":             {loginFacts{changesSinceBackup: changed, planeUser: mo, planeInUse: true}, leaveLoginUnchanged},
		"open, demoted":             {loginFacts{changesSinceBackup: demoted, planeUser: mo, planeInUse: true}, applyMemberList},
		"open, locked":              {loginFacts{changesSinceBackup: demoted, planeUser: locked, planeInUse: true}, leaveLoginUnchanged},
		"open, limited":             {loginFacts{changesSinceBackup: changed, planeUser: new(account("stu limited")), planeInUse: true}, applyMemberList},
	} {
		if got := test.facts.chooseRepair(); got != test.want {
			t.Errorf("%s: got %d", name, got)
		}
	}
}
