package api

import (
	"encoding/json"
	"strconv"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

func TestCloneGetsNoOrdersAfterThreeAlternations(t *testing.T) { // R28
	for alternations, want := range map[int]string{2: "job", 3: ""} {
		w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
		var marks [2]string
		for i := range len(marks) + alternations {
			host := i % 2
			header := wire.CheckInHeader{AgentRunID: "host" + strconv.Itoa(host), Seq: uint64(i + 1), LastMark: marks[host]}
			var response wire.CheckAnswer
			must(t, json.Unmarshal(w.checkIn(w.id, w.key, header.String(), "{}").Body.Bytes(), &response))
			marks[host] = response.EchoMark
			w.clock.Advance(time.Minute)
		}

		answer[wire.OrderRecord](w, "owner", "POST", wire.PathOrders, wire.OrderSubmission{
			MachineID: w.id, ID: "job", ContentDigest: secret.FromString("job").Digest().Hex(),
			SealedOrder: sealedPrefix, ExpiresAt: wire.Time{Time: w.clock.Now().Add(time.Hour)},
		})

		var offer wire.OrderOffer
		must(t, json.Unmarshal(w.do("POST", wire.PathOrderClaim, w.creds["machine"], "{}").Body.Bytes(), &offer))
		if offer.OrderID != want {
			t.Errorf("%d alternations: got order %q, want %q", alternations, offer.OrderID, want)
		}
	}
}
