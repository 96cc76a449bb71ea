package release

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"releases": listDoc{Schema: schemaReleases},
		"sync":     syncDoc{Schema: schemaSync},
		"release":  affectedVersionDoc{Schema: schemaChange},
	})
}
