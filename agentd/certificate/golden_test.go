package certificate

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"machine-certificate": keyFile{Schema: fileSchema},
	})
}
