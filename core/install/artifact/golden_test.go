package artifact

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/protocol/wire"
)

func TestManifestKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{
		"artifact": Manifest{Schema: wire.SchemaArtifact},
	})
}
