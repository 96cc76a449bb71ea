package shim

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

// A carrier passes this to agentd-shim.
func TestFormatKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"step": Step{}})
}
