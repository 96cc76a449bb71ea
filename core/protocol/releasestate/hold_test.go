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
		"nothing changed":       {PendingOrder{SigningBasis: &basis{}}, "site=x", false},
		"no basis":              {PendingOrder{}, "fleet.freeze=all", false},
		"frozen":                {PendingOrder{SigningBasis: &basis{}}, "fleet.freeze=till", true},
		"other release frozen":  {PendingOrder{SigningBasis: &basis{}}, "fleet.freeze=base", false},
		"hotfix":                {PendingOrder{SigningBasis: &basis{IsHotfix: true}}, "fleet.freeze=all", false},
		"first set-up":          {PendingOrder{SigningBasis: &basis{IsFirstSetUp: true}}, "fleet.freeze=all fleet.window=sun", false},
		"inherited version":     {PendingOrder{SigningBasis: &basis{}}, "fleet.freeze=all fleet.frozen.till=v2", false},
		"repair":                {PendingOrder{SigningBasis: &basis{}, IsReapply: true}, "fleet.freeze=all fleet.window=sun", false},
		"new window":            {PendingOrder{SigningBasis: &basis{}}, "fleet.window=sun", true},
		"new window that fits":  {PendingOrder{SigningBasis: &basis{}, Window: sunday}, "fleet.window=sun", false},
		"overridden window":     {PendingOrder{SigningBasis: &basis{WindowLabelValue: "sun"}}, "fleet.window=sun", false},
		"removed window":        {PendingOrder{SigningBasis: &basis{WindowLabelValue: "sun"}, Window: sunday}, "", false},
		"own label entry":       {PendingOrder{SigningBasis: &basis{EachEntryName: "site=x"}}, "site=x", false},
		"former label entry":    {PendingOrder{SigningBasis: &basis{EachEntryName: "site=x"}}, "site=y", true},
		"removed empty label":   {PendingOrder{SigningBasis: &basis{EachEntryName: "site="}}, "", true},
		"own name entry":        {PendingOrder{SigningBasis: &basis{EachEntryName: "k1"}}, "", false},
		"former name in repair": {PendingOrder{SigningBasis: &basis{EachEntryName: "k2"}, IsReapply: true}, "", true},
		"still selected":        {PendingOrder{SigningBasis: &basis{}, MatchedSelector: "site=x"}, "site=x", false},
		"no longer selected":    {PendingOrder{SigningBasis: &basis{IsFirstSetUp: true}, MatchedSelector: "site=x"}, "site=y", true},
	} {
		labels := map[string]string{}
		for label := range strings.FieldsSeq(c.labels) {
			key, value, _ := strings.Cut(label, "=")
			labels[key] = value
		}

		c.order.Version = wire.ReleaseMark{Name: "till", Version: "v2", Number: 2}
		if got := c.order.ConflictsWithMachine("k1", labels); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}

		c.order.Version.Version = ""
		if c.order.ConflictsWithMachine("k1", labels) {
			t.Errorf("%s: a removal conflicts", name)
		}
	}
}
