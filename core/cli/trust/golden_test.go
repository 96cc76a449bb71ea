package trust

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/protocol/wire"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"trust": trustDoc{Schema: wire.SchemaTrust},
	})
}
