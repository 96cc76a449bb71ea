package restore

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store/bolt"
)

func TestReplayListsLostOrdersThatNeverEnded(t *testing.T) { // R55
	st, err := bolt.Open(filepath.Join(t.TempDir(), "plane.db"), bolt.Options{Create: true})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()

	waiting := UnfinishedOrder{Machine: "m_1", Batch: "conf", Submitter: "dana"}
	claimed := waiting
	claimed.Claimed = true

	for _, c := range []struct {
		name, actions, kind string
		want                []UnfinishedOrder
	}{
		{"waiting", "order.submit", "", []UnfinishedOrder{waiting}},
		{"claimed", "order.submit order.claim", "", []UnfinishedOrder{claimed}},
		{"ended", "order.submit order.claim order.end", "", nil},
		{"still in the store", "order.claim", "", nil},
		{"relayed connection", "order.submit", wire.RelaySubcommand, nil},
		{"deleted machine", "order.submit machine.delete", "", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			var lost []wire.AuditEntry
			for action := range strings.FieldsSeq(c.actions) {
				detail := map[string]string{"order": "conf", "submitter": "dana", "kind": c.kind}
				lost = append(lost, wire.AuditEntry{Seq: 1, Action: action, Subject: "machine:m_1", Detail: detail})
			}

			var report Report
			if err := replayOnLiveStore(t.Context(), st, lost, 0, &report, time.Now()); err != nil {
				t.Fatal(err)
			}
			if got := report.Replayed.UnfinishedOrders; !slices.Equal(got, c.want) {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}
