package mux

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestTablesAtDifferentWidths(t *testing.T) {
	now := clitest.At("2026-01-02T03:04:05Z").Time
	shared := &wire.MuxStatus{Running: true, Connections: []wire.MuxConnection{
		{TypedHost: "web-1", ResolvedDestination: "dana@web-1.example.org:22", State: wire.MuxConnected, StateSince: *clitest.At("2026-01-02T03:00:05Z"), Clients: 2},
		{TypedHost: "far", ResolvedDestination: "dana@10.0.0.1:2222", State: wire.MuxDown, StateSince: *clitest.At("2026-01-02T03:04:01Z"),
			Error: "cannot reach dana@10.0.0.1:2222: dial tcp 10.0.0.1:2222: connect: connection refused"},
		{TypedHost: "box", ResolvedDestination: "dana@box:22", State: wire.MuxReconnecting, StateSince: *clitest.At("2026-01-02T03:04:04Z")}}}
	clitest.GoldenTable(t, "grid-mux", muxGrid(shared, now))
}
