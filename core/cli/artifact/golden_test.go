package artifact

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"artifact-built":  builtDoc{Schema: schemaBuilt},
		"artifact-bundle": bundleDoc{Schema: schemaBundle},
		"images":          imagesDoc{Schema: schemaImages},
	})
}
