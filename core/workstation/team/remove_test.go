package team

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func fingerprintOf(line string) string {
	key, _ := teamlist.ParseSignerLine(line) // the tests have only valid lines
	return key.Fingerprint
}

// smallTeam has dana, and mo with a laptop that has added a tablet. ira has left.
func smallTeam() *teamdir.View {
	v := &teamdir.View{People: []teamdir.Person{
		{Name: "dana", Admin: true, Keys: []teamdir.Key{{Fingerprint: fingerprintOf(danaKey)}}},
		{Name: "mo", Keys: []teamdir.Key{
			{Fingerprint: fingerprintOf(moKey)},
			{Fingerprint: "laptop", AddedWithFingerprint: fingerprintOf(moKey)},
			{Fingerprint: "tablet", AddedWithFingerprint: "laptop"},
		}},
	}}

	v.MemberList.Members = []teamlist.Member{{Name: "dana", Admin: true, Keys: []string{danaKey}}, {Name: "mo", Keys: []string{moKey}}}
	v.MemberList.FormerKeys = []teamlist.FormerKey{{MemberName: "ira", Fingerprint: "ira"}}
	v.MemberList.KeptOutsideKeys = []string{"kept"}
	return v
}

func TestRemovalChoosesKeys(t *testing.T) { // R49
	mo := fingerprintOf(moKey)
	for name, test := range map[string]struct {
		removal Removal
		keys    []string
		members int
		code    string
	}{
		"a member":          {Removal{MemberName: "mo"}, []string{mo, "laptop", "tablet"}, 1, ""},
		"an added key":      {Removal{MemberName: "mo", Fingerprint: "laptop"}, []string{"laptop", "tablet"}, 2, ""},
		"a former member":   {Removal{MemberName: "ira"}, nil, 0, ""},
		"the only key":      {Removal{MemberName: "mo", Fingerprint: mo}, nil, 0, wire.CodeConflict},
		"another's key":     {Removal{MemberName: "dana", Fingerprint: mo}, nil, 0, wire.CodeNotFound},
		"an unknown person": {Removal{MemberName: "zed"}, nil, 0, wire.CodeNotFound},
	} {
		list, keys, err := test.removal.NextList(smallTeam(), time.Now())
		if fault.CodeOf(err) != test.code || !slices.Equal(keys, test.keys) {
			t.Errorf("%s: got %v and %v", name, keys, err)
		}
		if len(keys) > 0 && (len(list.Members) != test.members || len(list.FormerKeys) != 1+len(keys)) {
			t.Errorf("%s: got %+v", name, list)
		}
	}
}

func TestKeyAtPlaneGoesWithFormerKey(t *testing.T) { // R49
	for name, test := range map[string]struct {
		key  wire.PersonKey
		goes bool
	}{
		"the former key":         {wire.PersonKey{Fingerprint: "ira"}, true},
		"a key that it added":    {wire.PersonKey{Fingerprint: "new", AddedByKeys: []string{"ira"}}, true},
		"a key of the team":      {wire.PersonKey{Fingerprint: "laptop", AddedByKeys: []string{"ira"}}, false},
		"a key that a list kept": {wire.PersonKey{Fingerprint: "kept", AddedByKeys: []string{"ira"}}, false},
		"an unrelated key":       {wire.PersonKey{Fingerprint: "new"}, false},
	} {
		if got := IsRevokedWith(smallTeam(), test.key, "ira"); got != test.goes {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestListThatIsNotAcceptedIsAnError(t *testing.T) { // R46
	v := &teamdir.View{Chain: &teamdir.ChainView{CurrentListPin: "earlier"}}
	if err := checkListTookEffect(v, "written"); fault.CodeOf(err) != "team_invalid" {
		t.Errorf("got %v", err)
	}
}

func TestKeysOfEarlierRemovals(t *testing.T) { // R49
	v := &teamdir.View{}
	v.MemberList.FormerKeys = []teamlist.FormerKey{
		{MemberName: "ira", Fingerprint: "stolen", RemovedAt: time.Unix(1, 0)},
		{MemberName: "ira", Fingerprint: "last", RemovedAt: time.Unix(2, 0)},
		{MemberName: "mo", Fingerprint: "same time", RemovedAt: time.Unix(2, 0)},
		{MemberName: "mo", Fingerprint: "later", RemovedAt: time.Unix(3, 0)},
	}

	for _, test := range []struct{ key, former, latest string }{{"", "stolen last", "last"}, {"stolen", "stolen last", "stolen"}, {"unknown", "", ""}} {
		r := Removal{MemberName: "ira", Fingerprint: test.key}
		if strings.Join(r.AlreadyRemovedKeys(v), " ") != test.former || strings.Join(r.LastRemovedKeys(v), " ") != test.latest {
			t.Errorf("--key %q: got %q and %q", test.key, r.AlreadyRemovedKeys(v), r.LastRemovedKeys(v))
		}
	}
}
