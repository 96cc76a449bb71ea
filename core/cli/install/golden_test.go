package install

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{
		"admissions": admissionsDoc{Schema: schemaAdmissions},
		"approvals":  approvalsDoc{Schema: schemaApprovals},
		"waiting":    waitingDoc{Schema: schemaWaiting},
	})
}
