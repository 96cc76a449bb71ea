package history_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

// selection reads "SELECTOR/NAMES/EXCEPTIONS".
func selection(text string) history.Selection {
	parts := strings.Split(text+"//", "/")
	return history.Selection{LabelSelector: parts[0], Names: strings.Fields(parts[1]), Except: strings.Fields(parts[2])}
}

func TestWhenSelectionCoversAnother(t *testing.T) { // R53
	for _, c := range []struct {
		wide, narrow string
		covers       bool
	}{
		{"", "a=1", true},
		{"a=1", "a=1,b=2", true},
		{"a in (1,2)", "a in (1,2)", true},
		{"a in (1,2)", "a in (1,3,2)", false},
		{"/k1 k2", "/k1", true},
		{"/k1", "/k2", false},
		{"/k1", "", false},
		{"//k1", "", false},
	} {
		if selection(c.wide).IsSupersetOf(selection(c.narrow)) != c.covers {
			t.Errorf("want %+v", c)
		}
	}
}

func TestTypedSelection(t *testing.T) {
	r := historytest.NewReleaseWithRings()
	stable(r).ID = "m_1"
	for text, c := range map[string]struct {
		args, code                  string
		all, namesOnly, namesStable bool
	}{
		"":                  {args: "--all", all: true},
		"site=north":        {args: "-l site=north"},
		"site=south":        {args: "-l site=south", code: wire.CodeNotFound},
		"((":                {args: "-l ((", code: "usage"},
		"site=north/stable": {namesOnly: true, namesStable: true},
		"/m_1":              {args: "m_1", namesOnly: true, namesStable: true},
		"/sta*":             {args: "sta*"},
		"//stabel":          {args: "--all --except stabel", code: wire.CodeNotFound, all: true},
	} {
		s := selection(text)
		if _, err := s.SelectStrict(r.TeamMachines); historytest.CodeOf(err) != c.code || strings.Join(s.Args(), " ") != c.args {
			t.Errorf("%s: got %q, %v", text, s.Args(), err)
		}
		if s.BatchAbout(wire.ReleaseMark{}).All != c.all || s.HasOnlyExactNames() != c.namesOnly || s.ListsByName(stable(r)) != c.namesStable {
			t.Errorf("%s: want %+v", text, c)
		}
	}
}
