package workspace

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestUnsavedWorkIsNamed(t *testing.T) {
	for want, checkout := range map[string]wire.UnsavedCheckout{
		"1 unpushed commit, 2 uncommitted files": {Unpushed: 1, Uncommitted: 2},
		"3 stashes, cannot check: git failed":    {Stashes: 3, Error: "git failed"},
	} {
		if got := describeUnsaved(checkout); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
