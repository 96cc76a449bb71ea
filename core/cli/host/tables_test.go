package host

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestTablesAtDifferentWidths(t *testing.T) {
	now := clitest.At("2026-01-02T03:04:05Z").Time
	links := []localstate.Link{
		{MachineID: clitest.IDWeb, MachineName: "web-1", Host: "web-1.example.org", LastResult: "ok", LastResultAt: "2026-01-02T03:04:01Z"},
		{
			MachineID:    clitest.IDWeb2,
			MachineName:  "web-2",
			Host:         "dana@a-very-long-host-name.with.many.labels.example.org:2222",
			LastResult:   "host_key_changed",
			LastResultAt: "2025-12-31T03:04:01Z",
		},
		{MachineID: clitest.IDNew, MachineName: "new", Host: "new"},
	}

	clitest.GoldenTable(t, "grid-links", linkGrid(links, now))
}
