package team

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	danaKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFN/CLrt37rjDuBUeFsePk/zvNqA27RIYxEn79S5ON03"
	moKey   = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGN/CLrt37rjDuBUeFsePk/zvNqA27RIYxEn79S5ON03"
)

func TestSizeLimitsOnlyListsThatGiveRights(t *testing.T) { // R49
	dana := teamlist.Member{Name: "dana", Admin: true, Keys: []string{danaKey}}
	alone := &teamlist.Roster{Members: []teamlist.Member{dana}}
	withMo := &teamlist.Roster{Members: []teamlist.Member{dana, {Name: "mo", Keys: []string{moKey}}}}
	withLimitedMo := &teamlist.Roster{Members: []teamlist.Member{dana, {Name: "mo", Keys: []string{`command="id" ` + moKey}}}}

	past := teamlist.Size{AllListsBytes: teamlist.MaxTeamBytes + 1}
	for name, test := range map[string]struct {
		size      teamlist.Size
		was, next *teamlist.Roster
		warns     bool
		code      string
	}{
		"a small team":      {teamlist.Size{AllListsBytes: teamlist.MaxTeamBytes / 2}, alone, withMo, false, ""},
		"near the limit":    {teamlist.Size{AllListsBytes: teamlist.MaxTeamBytes / 4 * 3}, alone, withMo, true, ""},
		"at the limit":      {teamlist.Size{AllListsBytes: teamlist.MaxTeamBytes}, alone, withMo, true, ""},
		"too many bytes":    {past, alone, withMo, false, "team_too_large"},
		"too many lists":    {teamlist.Size{ListCount: teamlist.MaxTeamLists + 1}, alone, withMo, false, "team_too_large"},
		"too large a list":  {teamlist.Size{RosterBytes: teamlist.MaxRosterBytes + 1}, alone, withMo, false, "team_too_large"},
		"a narrowed member": {past, withMo, withLimitedMo, false, ""},
		"a removed member":  {past, withMo, alone, false, ""},
	} {
		warning, err := CheckListSize(test.size, test.was, test.next)
		if (warning != "") != test.warns || fault.CodeOf(err) != test.code {
			t.Errorf("%s: got %q and %v", name, warning, err)
		}
	}
}

func TestAdditionOfKey(t *testing.T) { // R46
	for name, test := range map[string]struct {
		key, code      string
		keys, returned int
	}{
		"a new key":            {"laptop", "", 3, 1},
		"her listed key":       {"phone", "", 2, 1},
		"a former key":         {"ira", "", 3, 2},
		"another member's key": {"stu", wire.CodeConflict, 2, 1},
	} {
		list, err := Addition{MemberName: "mo"}.NextList(office(), []wire.Signer{signerOf(test.key)})
		if fault.CodeOf(err) != test.code || len(list.Member("mo").Keys) != test.keys || len(list.ReturnedFingerprints) != test.returned {
			t.Errorf("%s: got %+v and %v", name, list, err)
		}
	}
}

func TestKeysWhoseLimitsAreKept(t *testing.T) { // R46
	narrowed := signerOf("laptop")
	narrowed.OrdersOnly = true
	for name, test := range map[string]struct {
		member string
		named  []wire.Signer
		want   string // the limited key, or "" for a refusal
	}{
		"all keys":                  {"stu", nil, "stu"},
		"a new key":                 {"stu", []wire.Signer{signerOf("laptop")}, "laptop"},
		"one of different keys":     {"mo", []wire.Signer{{Fingerprint: fp("phone")}}, "phone"},
		"all of different keys":     {"mo", nil, ""},
		"new beside different keys": {"mo", []wire.Signer{signerOf("laptop")}, ""},
		"an unknown fingerprint":    {"stu", []wire.Signer{{Fingerprint: fp("mo")}}, ""},
		"a line with limits":        {"stu", []wire.Signer{narrowed}, ""},
		"a misspelled member":       {"sut", []wire.Signer{signerOf("laptop")}, ""},
	} {
		keys, err := Addition{MemberName: test.member}.WithCurrentLimits(&office().MemberList.Roster, test.named)
		if (err != nil) != (test.want == "") {
			t.Errorf("%s: got %v", name, err)
		} else if err == nil && (keys[0].PublicKey != signerOf(test.want).PublicKey || !keys[0].HasAllowlist()) {
			t.Errorf("%s: got %+v", name, keys)
		}
	}
}
