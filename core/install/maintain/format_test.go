package maintain

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

// agentd reads this from the fleet-plugins of another version.
func TestFormatKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"outcome": outcome{}})
}
