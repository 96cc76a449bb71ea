//go:build integration

package cli

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocumentsMatchGoldenFiles(t *testing.T) {
	t.Parallel()
	golden.Documents(t, map[string]any{
		"plane-ca":         authorityDoc{Schema: schemaAuthority},
		"plane-new-root":   newRootDoc{Schema: schemaNewRoot},
		"plane-ca-renewal": renewalDoc{Schema: schemaRenewal},
	})
}
