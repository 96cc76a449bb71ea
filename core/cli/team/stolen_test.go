package team

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestStolenDocumentKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"stolen": stolenDoc{Schema: schemaStolen}})
}
