package steps

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

// Other versions read these files on a machine.
func TestFormatKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"service-journal": serviceJournal{}, "root-copy": savedServiceConfig{}})
}
