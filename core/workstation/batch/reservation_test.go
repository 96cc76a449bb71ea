package batch

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestOlderAgentGetsNoPresignedPuts(t *testing.T) {
	b := newBench(t, 2)
	b.Depot = &localstate.Depot{Storage: &s3.Bucket{UploadMethod: s3.UploadByPut}}
	job := new(Job)
	pending := []*PendingOrder{{Machine: b.machines[0], job: job}, {Machine: b.machines[1], job: job, agent: planeclient.AgentSupport{LacksDepotPuts: true}}}
	if able, err := b.filterUploadCapable(pending); err != nil || len(able) != 1 ||
		able[0] != pending[0] || !strings.Contains(b.notes.String(), "box1 is too old") {
		t.Errorf("want one machine and a note, got %d, %v, %q", len(able), err, &b.notes)
	}

	job.Work.FetchPaths = []wire.Exact{"log"}
	if _, err := b.filterUploadCapable(pending); err == nil || fault.Of(err).Code != tooold.CodeAgent {
		t.Errorf("want a refusal for an order with files, got %v", err)
	}
}

func TestOrderWithFilesExpiresBeforeSessionToken(t *testing.T) {
	end := time.Now().Add(time.Hour)
	for name, c := range map[string]struct {
		lifetime        time.Duration
		chosen, refused bool
	}{"default": {7 * 24 * time.Hour, false, false}, "early": {30 * time.Minute, true, false}, "late": {2 * time.Hour, true, true}} {
		job := &Job{Work: orderspec.Work{Files: NewLocalFiles("/a").BaseNames()}, ExpiryChosen: c.chosen}
		po := &PendingOrder{job: job, plaintextOrder: &wire.Order{ExpiresAt: wire.HashedTime{Time: time.Now().Add(c.lifetime)}}}
		err := po.capExpiryToURLs(end)
		margin := end.Sub(po.plaintextOrder.ExpiresAt.Time)
		if (err != nil) != c.refused || err == nil && (margin < 5*time.Minute || margin > 30*time.Minute) {
			t.Errorf("%s: the order expires %v before the token, %v", name, margin, err)
		}
	}
}
