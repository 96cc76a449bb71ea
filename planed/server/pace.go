package server

import (
	"context"
	"path/filepath"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/pace"
)

// openPacer makes Options.Policy follow the size of the fleet. It must run before the policy is copied.
func (s *Server) openPacer() {
	o := s.opts
	o.Policy.Live = new(atomic.Pointer[machine.Pace])
	s.pacer = &pace.Pacer{Policy: o.Policy, Rate: o.CheckRate, Most: wire.MaxInterval, Fleet: s.store, Now: time.Now, Log: o.Log,
		Update: pace.File(filepath.Join(o.Dir, datadir.FilePace))}
	if o.MTLSListen != "" { // a machine renews its certificate only after a check
		s.pacer.Most = min(s.pacer.Most, o.CertificateLife/4)
	}
	s.pacer.Step(context.Background())
}
