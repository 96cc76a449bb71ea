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
		order  PendingOrder
		labels string
		want   bool
	}{
		"nothing changed":       {PendingOrder{Basis: &basis{}}, "site=x", false},
		"no basis":              {PendingOrder{}, "fleet.freeze=all", false},
		"frozen":                {PendingOrder{Basis: &basis{}}, "fleet.freeze=till", true},
		"other release frozen":  {PendingOrder{Basis: &basis{}}, "fleet.freeze=base", false},
		"hotfix":                {PendingOrder{Basis: &basis{Hotfix: true}}, "fleet.freeze=all", false},
		"first set-up":          {PendingOrder{Basis: &basis{SetUp: true}}, "fleet.freeze=all fleet.window=sun", false},
		"inherited version":     {PendingOrder{Basis: &basis{}}, "fleet.freeze=all fleet.frozen.till=v2", false},
		"repair":                {PendingOrder{Basis: &basis{}, IsReapply: true}, "fleet.freeze=all fleet.window=sun", false},
		"new window":            {PendingOrder{Basis: &basis{}}, "fleet.window=sun", true},
		"new window that fits":  {PendingOrder{Basis: &basis{}, Window: sunday}, "fleet.window=sun", false},
		"overridden window":     {PendingOrder{Basis: &basis{WindowLabel: "sun"}}, "fleet.window=sun", false},
		"removed window":        {PendingOrder{Basis: &basis{WindowLabel: "sun"}, Window: sunday}, "", false},
		"own label entry":       {PendingOrder{Basis: &basis{EntryName: "site=x"}}, "site=x", false},
		"former label entry":    {PendingOrder{Basis: &basis{EntryName: "site=x"}}, "site=y", true},
		"removed empty label":   {PendingOrder{Basis: &basis{EntryName: "site="}}, "", true},
		"own name entry":        {PendingOrder{Basis: &basis{EntryName: "k1"}}, "", false},
		"former name in repair": {PendingOrder{Basis: &basis{EntryName: "k2"}, IsReapply: true}, "", true},
		"still selected":        {PendingOrder{Basis: &basis{}, Selector: "site=x"}, "site=x", false},
		"no longer selected":    {PendingOrder{Basis: &basis{SetUp: true}, Selector: "site=x"}, "site=y", true},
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
