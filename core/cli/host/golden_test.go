package host

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/protocol/wire"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"admissions":      admissionsDoc{Schema: schemaAdmissions},
		"artifact-built":  builtDoc{Schema: schemaBuilt},
		"artifact-bundle": bundleDoc{Schema: schemaBundle},
		"team":            teamDoc{Schema: schemaTeam},
		"depot":           depotDoc{Schema: schemaDepot},
		"link":            linkDoc{Schema: wire.SchemaLink},
		"trust":           trustDoc{Schema: wire.SchemaTrust},
	})
}
