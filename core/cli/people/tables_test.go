package people

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
)

func TestTablesAtDifferentWidths(t *testing.T) {
	now := clitest.At("2026-01-02T03:04:05Z").Time
	clitest.GoldenTable(t, "grid-keys", keyGrid(clitest.Persons()[1].Keys, now))
	clitest.GoldenTable(t, "grid-persons", personGrid(clitest.Persons(), now))
	clitest.GoldenTable(t, "grid-tokens", tokenGrid(clitest.Tokens(), now))
}
