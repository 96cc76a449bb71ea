package install

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestSetupDocumentKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"setup": setupDoc{Schema: schemaSetup}})
}
