package order

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

// Later versions of agentd must be able to read the journal.
func TestJournalKeepsItsFormat(t *testing.T) {
	golden.Documents(t, map[string]any{"journal": journalDocument{Schema: journalSchema}})
}
