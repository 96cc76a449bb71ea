package admin

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocumentsMatchGoldenFiles(t *testing.T) {
	golden.Documents(t, map[string]any{
		"plane-status":    Status{Schema: SchemaStatus},
		"plane-check":     Report{Schema: SchemaReport},
		"plane-recovered": Recovered{Schema: SchemaRecovered},
		"audit-exported":  Exported{Schema: SchemaExported},
		"audit-pruned":    Pruned{Schema: SchemaPruned},
	})
}
