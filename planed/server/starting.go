package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store"
)

// startReportInterval is how often a starting plane asks systemd for more time.
const startReportInterval = 5 * time.Second

// extendStartTimeout keeps extending systemd's startup timeout until "done" is called. Letting the startup time out
// would not help, because the restarted plane would have to read the same slow disk again.
func extendStartTimeout(log hclog.Logger) (done func()) {
	var wg sync.WaitGroup
	ended, began := make(chan struct{}), time.Now()
	wg.Go(func() {
		for n := 0; ; n++ {
			took := time.Since(began).Round(time.Second)
			daemon.SdNotify(false, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d\nSTATUS=opening the store (%s)", time.Minute.Microseconds(), took))
			if n%12 == 2 { // after ten seconds, and then once a minute
				log.Info("still opening the store", "after", took.String())
			}
			select {
			case <-ended:
				daemon.SdNotify(false, "STATUS=")
				return
			case <-time.After(startReportInterval):
			}
		}
	})

	return func() { close(ended); wg.Wait() }
}

// retryWhileBusy retries a startup step for as long as it fails with store.ErrBusy.
func (s *Server) retryWhileBusy(ctx context.Context, step func(context.Context) error) error {
	for {
		err := step(ctx)
		if !errors.Is(err, store.ErrBusy) || s.replica != nil { // for a replica, StartWhenReady retries the whole startup
			return err
		}
		s.opts.Log.Warn("the store is slow; waiting for it")
		select {
		case <-ctx.Done():
			return err
		case <-time.After(time.Second):
		}
	}
}

// StartWhenReady is like Start, but a replica waits for its database. If ctx ends meanwhile, StartWhenReady returns nil, nil.
func StartWhenReady(ctx context.Context, o *Options) (*Server, error) {
	for last := ""; ; {
		s, err := Start(o)
		if dsnFile, _ := datadir.DSNFilePath(o.Dir); dsnFile == "" ||
			(!errors.Is(err, store.ErrStorage) && !errors.Is(err, store.ErrBusy) && !errors.Is(err, store.ErrChanged)) {
			return s, err
		}
		if err.Error() != last {
			last = err.Error()
			o.Log.Warn("waiting for the database", "error", last)
		}

		daemon.SdNotify(false, "STATUS=waiting for the database")
		select {
		case <-ctx.Done():
			return nil, nil
		case <-time.After(time.Second):
		}
	}
}
