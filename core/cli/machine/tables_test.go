package machine

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
)

func TestTablesAtDifferentWidths(t *testing.T) {
	clitest.GoldenTable(t, "grid-machines", machineGrid(clitest.Machines()))
}
