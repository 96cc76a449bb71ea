package admin

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocumentsMatchGoldenFiles(t *testing.T) {
	golden.Documents(t, map[string]any{
		"plane-status":    Status{Schema: SchemaStatus},
		"plane-check":     StoreCheckReport{Schema: SchemaCheckReport},
		"plane-recovered": RecoveredOwner{Schema: SchemaRecovered},
		"audit-exported":  AuditExported{Schema: SchemaExported},
		"audit-pruned":    AuditPruned{Schema: SchemaPruned},
	})
}
