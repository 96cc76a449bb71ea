package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestWhichSecretMachineGets(t *testing.T) { // R53
	const first = "v1 good role=kiosk each"
	const piloted = first + ";v2 good ring=beta each"
	const promoted = piloted + ";v2 good role=kiosk promotion"
	const moved = piloted + ";v1 good site=north entries;v2 good role=kiosk promotion"
	type by = map[int64]string

	for name, c := range map[string]struct {
		history       string
		installs, has int64
		signers       by
		lacking       []int64 // the sets without an entry for the machine
		copiedFrom    int64   // of the revision 3
		unknown       bool    // the team has no such machine yet
		want          string  // "SET as NUMBER", or the code of an error
	}{
		"the version's own":                   {history: first, installs: 1, want: "1 as 1"},
		"a replacement":                       {history: first + ";v1 good site=north entries", installs: 1, want: "2 as 2"},
		"a replacement for other machines":    {history: first + ";v1 good ring=beta entries", installs: 1, want: "1 as 1"},
		"a name without a machine":            {history: first + ";v1 good ring=beta entries", installs: 1, unknown: true, want: "2 as 2"},
		"not that of another ring":            {history: piloted, installs: 1, want: "1 as 1"},
		"a rollback keeps the later secret":   {history: piloted, installs: 1, has: 2, want: "2 as 2"},
		"a new --each has no fallback":        {history: piloted, installs: 2, lacking: []int64{2}, want: orderspec.CodeNoEntry},
		"a promotion prefers its own":         {history: promoted, installs: 3, want: "2 as 2"},
		"a promotion falls back":              {history: promoted, installs: 3, lacking: []int64{2}, want: "1 as 1"},
		"a replacement outranks a promotion":  {history: moved, installs: 4, want: "3 as 3"},
		"a copy for a move does not":          {history: moved, installs: 4, copiedFrom: 1, want: "2 as 3"},
		"unless the later set lacks it":       {history: moved, installs: 4, copiedFrom: 1, lacking: []int64{2}, want: "3 as 3"},
		"the copy serves until the promotion": {history: moved, installs: 1, copiedFrom: 1, want: "3 as 3"},
		"not to a failed version": {
			history:  strings.Replace(promoted, "good", "failed", 1),
			installs: 3,
			lacking:  []int64{2},
			want:     orderspec.CodeNoEntry,
		},
		"not to a version without entries": {
			history:  strings.Replace(promoted, " each", "", 1),
			installs: 3,
			lacking:  []int64{2},
			want:     orderspec.CodeNoEntry,
		},
		"not to a pruned set":                 {history: promoted, installs: 3, signers: by{1: "-"}, lacking: []int64{2}, want: orderspec.CodeNoEntry},
		"not to a former member's set":        {history: promoted, installs: 3, signers: by{1: "gone"}, lacking: []int64{2}, want: orderspec.CodeNoEntry},
		"a set that is not stored yet":        {history: first, installs: 1, signers: by{1: "-"}, want: "1 as 1"},
		"a job's set":                         {history: first, installs: 1, signers: by{1: "uploader"}, want: "1 as 1"},
		"a job for other machines":            {history: first, installs: 1, signers: by{1: "local"}, want: orderspec.CodeNoEntry},
		"a removed job blocks no rollback":    {history: piloted, installs: 1, has: 2, signers: by{2: "gone-uploader"}, want: "1 as 2"},
		"a former member's later set is held": {history: piloted, installs: 1, has: 2, signers: by{2: "gone"}, want: history.CodeHeld},
	} {
		r := historytest.NewReleaseWithRings(strings.Split(c.history, ";")...)
		historytest.AddEntrySets(r, "member", c.signers)
		if c.copiedFrom != 0 {
			r.Revision(3).CopiedFromSet = c.copiedFrom
		}

		m := r.MachineNamed("stable")
		m.Report.HasReleases = []wire.MachineRelease{{Name: r.Name, Number: c.has}}
		if c.unknown {
			m = nil
		}

		var chosen int64
		number, err := FindEntrySetNumber(r, r.Revision(c.installs), "stable", m, func(set *history.Revision, q EntryQuery) error {
			needsLabel := c.copiedFrom != 0 && q.Labels == nil
			if needsLabel || slices.Contains(c.lacking, set.EntriesRevision) {
				return fault.New(fault.NotFound, orderspec.CodeNoEntry, "no entry")
			}
			chosen = set.EntriesRevision
			return nil
		})

		if got := cmp.Or(historytest.CodeOf(err), fmt.Sprint(chosen, " as ", number)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
