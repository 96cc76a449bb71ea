package rotation

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

// Replicas of all versions share this record.
func TestFormatKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"replica": ReplicaReport{}})
}
