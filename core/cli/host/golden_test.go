package host

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/protocol/wire"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"link": linkDoc{Schema: wire.SchemaLink},
	})
}
