package team

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOrderOfUnknownKeyIsListedButNotCancelled(t *testing.T) { // R49
	for _, tt := range []struct {
		name, author              string
		wantListed, wantCancelled int
	}{
		{"record names the key", "SHA256:joe", 0, 1},
		{"no record", "", 1, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			work := authoredWork{waitingOrders: []wire.OrderRecord{{ID: "o"}}}
			listed := work.dropUnattributed(func(wire.OrderRecord) string { return tt.author })
			if len(listed) != tt.wantListed || len(work.waitingOrders) != tt.wantCancelled {
				t.Errorf("got %d listed and %d cancelled, want %d and %d", len(listed), len(work.waitingOrders), tt.wantListed, tt.wantCancelled)
			}
		})
	}
}
