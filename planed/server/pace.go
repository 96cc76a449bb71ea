package server

import (
	"bytes"
	"context"
	"path/filepath"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/checkinterval"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/replica"
	"fleet.example/fleet/planed/store"
)

// openPacer makes the check-in interval in Options.Policy adapt to the size of the fleet. It must run before the
// policy is copied.
func (s *Server) openPacer() {
	o := s.opts
	o.Policy.LivePace = new(atomic.Pointer[machine.Pace])
	s.pacer = &checkinterval.Pacer{Policy: o.Policy, TargetCheckInsPerSec: o.TargetCheckInRate, MaxInterval: wire.MaxCheckInInterval,
		Fleet: s.store, Now: time.Now, Log: o.Log,
		UpdateStoredState: checkinterval.FileUpdater(filepath.Join(o.Dir, datadir.FilePace))}
	if s.replica != nil {
		s.pacer.UpdateStoredState = sharedPacerUpdate(s.replica.Shared, s.pacer.UpdateStoredState)
	}
	if o.MTLSListen != "" { // cap the interval, because machines renew their certificates only after a check-in
		s.pacer.MaxInterval = min(s.pacer.MaxInterval, o.CertificateLifetime/4)
	}
	s.pacer.RecomputeInterval(context.Background())
}

// sharedPacerUpdate stores the Pacer's state in the database, where all replicas see it. It also keeps a copy in a
// local file, so that the state survives a migration to another store. File errors are ignored, because the
// file is only a copy.
func sharedPacerUpdate(shared *replica.SharedState, file checkinterval.UpdateFunc) checkinterval.UpdateFunc {
	return func(ctx context.Context, change func([]byte) ([]byte, error)) error {
		var failed error
		next, err := replica.Update(store.WithUrgency(ctx), shared, "pace", func(record *[]byte) bool {
			old := *record
			if old == nil {
				file(ctx, func(kept []byte) ([]byte, error) { *record = kept; return kept, nil })
			}
			*record, failed = change(*record)
			return failed == nil && !bytes.Equal(old, *record)
		})

		if err == nil {
			err = failed
		}
		if err == nil {
			file(ctx, func([]byte) ([]byte, error) { return next, nil })
		}

		return err
	}
}
