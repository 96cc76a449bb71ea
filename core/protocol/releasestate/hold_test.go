package releasestate

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestPendingOrderConflictsWithCurrentFacts(t *testing.T) { // R53
	type basis = wire.OrderBasis
	sunday, _ := wire.ParseDailyWindow("sun")
	for name, c := range map[string]struct {
		order  Pending
		labels string
		want   bool
	}{
		"nothing changed":       {Pending{Basis: &basis{}}, "site=x", false},
		"no basis":              {Pending{}, "fleet.freeze=all", false},
		"frozen":                {Pending{Basis: &basis{}}, "fleet.freeze=till", true},
		"other release frozen":  {Pending{Basis: &basis{}}, "fleet.freeze=base", false},
		"hotfix":                {Pending{Basis: &basis{Hotfix: true}}, "fleet.freeze=all", false},
		"first set-up":          {Pending{Basis: &basis{SetUp: true}}, "fleet.freeze=all fleet.window=sun", false},
		"inherited version":     {Pending{Basis: &basis{}}, "fleet.freeze=all fleet.frozen.till=v2", false},
		"repair":                {Pending{Basis: &basis{}, Repeats: true}, "fleet.freeze=all fleet.window=sun", false},
		"new window":            {Pending{Basis: &basis{}}, "fleet.window=sun", true},
		"new window that fits":  {Pending{Basis: &basis{}, Window: sunday}, "fleet.window=sun", false},
		"overridden window":     {Pending{Basis: &basis{WindowLabel: "sun"}}, "fleet.window=sun", false},
		"removed window":        {Pending{Basis: &basis{WindowLabel: "sun"}, Window: sunday}, "", false},
		"own label entry":       {Pending{Basis: &basis{EntryName: "site=x"}}, "site=x", false},
		"former label entry":    {Pending{Basis: &basis{EntryName: "site=x"}}, "site=y", true},
		"removed empty label":   {Pending{Basis: &basis{EntryName: "site="}}, "", true},
		"own name entry":        {Pending{Basis: &basis{EntryName: "k1"}}, "", false},
		"former name in repair": {Pending{Basis: &basis{EntryName: "k2"}, Repeats: true}, "", true},
		"still selected":        {Pending{Basis: &basis{}, Selector: "site=x"}, "site=x", false},
		"no longer selected":    {Pending{Basis: &basis{SetUp: true}, Selector: "site=x"}, "site=y", true},
	} {
		labels := map[string]string{}
		for label := range strings.FieldsSeq(c.labels) {
			key, value, _ := strings.Cut(label, "=")
			labels[key] = value
		}

		c.order.Version = wire.ReleaseMark{Name: "till", Version: "v2", Number: 2}
		if got := c.order.ConflictsWith("k1", labels); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}

		c.order.Version.Version = ""
		if c.order.ConflictsWith("k1", labels) {
			t.Errorf("%s: a removal conflicts", name)
		}
	}
}
