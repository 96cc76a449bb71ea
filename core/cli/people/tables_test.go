package people

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestTablesAtDifferentWidths(t *testing.T) {
	now := clitest.At("2026-01-02T03:04:05Z").Time
	clitest.GoldenTable(t, "grid-keys", keyGrid(clitest.Persons()[1].Keys, now))
	clitest.GoldenTable(t, "grid-persons", personGrid(clitest.Persons(), wire.Whoami{Role: wire.RoleOwner}, now))
	clitest.GoldenTable(t, "grid-tokens", tokenGrid(clitest.Tokens(), now))
}
