package cli

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"agent-id":             idDoc{Schema: schemaID},
		"credential-installed": credentialInstalledDoc{Schema: schemaInstalled},
		"enroll":               enrollDoc{Schema: schemaEnroll},
		"tokens-revoked":       tokensRevokedDoc{Schema: schemaRevoked},
	})
}
