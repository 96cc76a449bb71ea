package audit

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
)

func TestTablesAtDifferentWidths(t *testing.T) {
	clitest.GoldenTable(t, "grid-audit", auditGrid(clitest.AuditChain(2), nil))
}
