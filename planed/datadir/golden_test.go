package datadir

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocumentsMatchGoldenFiles(t *testing.T) {
	golden.Documents(t, map[string]any{
		"plane-file": PlaneConfig{Schema: schemaPlaneFile},
	})
}
