package artifact

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/wire"
)

func TestManifestKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{
		"artifact": Manifest{Schema: wire.SchemaArtifact},
	})
}
