package alertkind

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestEveryKindIsCountedAndNotified(t *testing.T) {
	now := time.Now()
	wrong := wire.Overview{
		StoreRollback:    &wire.Rollback{},
		CannotWriteStore: true,
		CannotNotify:     true,
		GateFileReverted: true,
		UndoneRotations:  []string{wire.MaterialGate},
		LowDisk:          &wire.LowDisk{},
		Backup:           &wire.BackupState{Overdue: true},
		Expiring:         []wire.Expiry{{}},
		ExpiringKeys:     []wire.ExpiringKey{{}},
		FailedOrders:     1,
		PausedBatches:    []wire.Batch{{}},
		Stragglers:       map[string]int{wire.MaterialGate: 2},
		GateRefused:      &wire.GateRefused{},

		Depot:               &wire.DepotHealth{Failure: wire.DepotStopped, UsedPercent: 75},
		FailingDestinations: []string{"customer=b"},
	}

	well := wire.Overview{Backup: &wire.BackupState{}, Stragglers: map[string]int{wire.MaterialGate: 0}}
	well.Depot = &wire.DepotHealth{UsedPercent: 74}
	for _, k := range Kinds {
		wrong.Concerns = []wire.Concern{{Kind: k.Name, Count: 1}}
		if k.CountAffected(&wrong, now) != 1 || k.CountAffected(&well, now) != 0 {
			t.Errorf("%s has a wrong count", k.Name)
		}
		if k.NotifyMode != OwnEvents && len(k.FindProblems(&wrong, now)) != 1 {
			t.Errorf("%s causes no notification", k.Name)
		}
	}
}
