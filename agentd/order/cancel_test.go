package order

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestCancelOutlastsRestartAndSparesLaterOrder(t *testing.T) { // R48
	file := DiskFile(filepath.Join(t.TempDir(), "orders"))
	now := time.Now().Truncate(time.Millisecond)
	o := &wire.Order{Machine: wire.NewMachineID(), ID: "a", SignedAt: wire.HashedTime{Time: now}, ExpiresAt: wire.HashedTime{Time: now.Add(time.Hour)}}

	j, _, err := Open(file)
	if err == nil {
		err = j.ForbidIfSignedBefore(JournalKey{o.Machine, o.ID}, now)
	}
	if err == nil {
		j, _, err = Open(file)
	}
	if err != nil {
		t.Fatal(err)
	}

	if why, _ := errors.AsType[*NotStartedError](j.CheckCanStart(o, at(now))); why == nil || why.Code != wire.OrderStopped {
		t.Errorf("the cancelled order is not refused: %v", why)
	}
	if n := len(j.RunningOrUnconfirmed()); n != 0 {
		t.Errorf("the plane would get %d reports", n)
	}

	o.SignedAt.Time = now.Add(time.Second)
	if err := j.CheckCanStart(o, at(now)); err != nil {
		t.Errorf("a later order with the same ID: %v", err)
	}
}
