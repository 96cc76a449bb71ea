package host

import (
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/command"
)

// withoutFunction returns the full names of the commands that have no Run function. Package cli leaves them to
// fleet-host.
func withoutFunction(table []*command.Command, group string) []string {
	var names []string
	for _, c := range table {
		if c.Run == nil && len(c.Sub) == 0 {
			names = append(names, group+c.Name)
		}
		if c.Run == nil {
			names = append(names, withoutFunction(append(c.Sub, c.Verbs...), group+c.Name+" ")...)
		}
	}
	return names
}

func TestEveryCommandOfTheTableHasOneFunction(t *testing.T) {
	want := withoutFunction(cli.Commands("1"), "")
	slices.Sort(want)
	got := slices.AppendSeq(slices.Collect(maps.Keys(functions)), maps.Keys(bare))
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("commands without a function in package cli (-), functions here (+):\n%s", diff)
	}
}
