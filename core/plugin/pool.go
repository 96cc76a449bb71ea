package plugin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// idleTimeout is how long a plugin in a Pool keeps running without a user.
const idleTimeout = 10 * time.Second

// Pool runs one process for all users of a plugin. It is safe for concurrent use.
//
//   - Each request searches the catalog, so a plugin that was removed or replaced gets no new users.
//   - A process that has exited or has stopped answering gets no new users. The next request starts another one.
//   - A process is stopped idleTimeout after its last user has left, and by Close at the latest.
//   - A transport that is no sdk.SharedTransport gets a process for each connection.
type Pool struct {
	Catalog *Catalog

	mu                    sync.Mutex
	closed                bool
	acceptingWorkers      map[poolKey]*worker // the processes that accept new users
	runningWorkers        map[*worker]bool
	unshareableTransports map[poolKey]bool // the transports that cannot be shared
}

type poolKey struct{ path, sha256 string }

// worker is a process of a Pool.
type worker struct {
	pool *Pool
	key  poolKey

	// The user that starts the process sets these fields before it closes startDone.
	startDone            chan struct{}
	process              *Process
	serviceManager       sdk.ServiceManager
	sharedTransportHosts *transportHostRouter // nil unless the plugin is a shared transport
	startErr             error                // why the process did not start, unless its user gave up

	// Pool.mu guards these fields.
	refCount  int
	idleTimer *time.Timer
}

// SharedServiceManager is one user's access to a service manager plugin.
type SharedServiceManager struct {
	sdk.ServiceManager
	worker  *worker
	release func() error
}

// Description returns the plugin's description from the lock file.
func (s *SharedServiceManager) Description() sdk.Description { return s.worker.process.Description() }

// Close gives the plugin back to its pool.
func (s *SharedServiceManager) Close() error { return s.release() }

// AcquireServiceManager returns the service manager plugin with this name, such as systemd.
func (p *Pool) AcquireServiceManager(ctx context.Context, name string) (*SharedServiceManager, error) {
	f, err := p.Catalog.FindRunnable(sdk.KindService, name)
	if err != nil {
		return nil, err
	}

	w, err := p.acquireWorker(ctx, f, func(w *worker) error {
		s, err := p.Catalog.launchServiceManager(ctx, f)
		if err == nil {
			w.process, w.serviceManager = s.Process, s.ServiceManager
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	return &SharedServiceManager{w.serviceManager, w, sync.OnceValue(w.release)}, nil
}

// acquireWorker returns a running process and counts the caller as its user. If there is none, it calls start().
func (p *Pool) acquireWorker(ctx context.Context, f Candidate, start func(*worker) error) (*worker, error) {
	for {
		w, isNew, err := p.retainOrAddWorker(poolKey{f.Path, f.LockEntry.SHA256})
		if err != nil {
			return nil, err
		}
		if isNew {
			return w, w.start(ctx, start)
		}

		select {
		case <-w.startDone:
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), w.release())
		}

		if p.isAccepting(w) && w.isHealthy() {
			return w, nil
		}

		w.stopAcceptingUsers()
		_ = w.release() // the process is of no use, so its end does not matter to the caller
		if w.startErr != nil {
			return nil, w.startErr
		}
	}
}

func (p *Pool) retainOrAddWorker(key poolKey) (w *worker, isNew bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		return nil, false, errors.New("cannot start a plugin: fleet is exiting")
	}

	if w := p.acceptingWorkers[key]; w != nil {
		w.refCount++
		return w, false, nil
	}

	if p.acceptingWorkers == nil {
		p.acceptingWorkers, p.runningWorkers = map[poolKey]*worker{}, map[*worker]bool{}
		p.unshareableTransports = map[poolKey]bool{}
	}

	w = &worker{pool: p, key: key, startDone: make(chan struct{}), refCount: 1}
	p.runningWorkers[w] = true
	if !p.unshareableTransports[key] {
		p.acceptingWorkers[key] = w
	}

	return w, true, nil
}

func (p *Pool) isAccepting(w *worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.acceptingWorkers[w.key] == w
}

// isHealthy reports whether a started process can serve another user. A service manager that has missed a deadline may be
// frozen. A transport misses deadlines whenever a host is down, so hangUpConnection tests it instead.
func (w *worker) isHealthy() bool {
	if w.process == nil || w.process.child.describeExit() != "" {
		return false
	}
	return w.serviceManager == nil || !w.process.callTimedOut.Load()
}

// start starts the process. If that fails, it releases the worker.
func (w *worker) start(ctx context.Context, start func(*worker) error) error {
	err := start(w)
	if err == nil {
		close(w.startDone)
		return nil
	}

	if ctx.Err() == nil {
		w.startErr = err
	}

	w.stopAcceptingUsers()
	close(w.startDone)
	_ = w.release() // err says more
	return err
}

// stopAcceptingUsers keeps new users from the process.
func (w *worker) stopAcceptingUsers() {
	p := w.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.acceptingWorkers[w.key] == w {
		delete(p.acceptingWorkers, w.key)
	}
}

// release removes one user. The last user of a retired process stops it.
func (w *worker) release() error {
	p := w.pool
	p.mu.Lock()
	w.refCount--
	unused, retired := w.refCount == 0, p.acceptingWorkers[w.key] != w
	if unused && !retired {
		if w.idleTimer != nil {
			w.idleTimer.Stop()
		}
		w.idleTimer = time.AfterFunc(idleTimeout, w.stopIfUnused)
	}
	p.mu.Unlock()

	if unused && retired {
		return w.stop()
	}

	return nil
}

func (w *worker) stopIfUnused() {
	p := w.pool
	p.mu.Lock()
	unused := w.refCount == 0 && p.acceptingWorkers[w.key] == w
	if unused {
		delete(p.acceptingWorkers, w.key)
	}
	p.mu.Unlock()

	if !unused {
		return
	}
	if err := w.stop(); err != nil {
		p.Catalog.log().Warn("cannot stop an unused plugin", "file", w.key.path, "error", err)
	}
}

// stop waits for the start, which has a deadline, and then stops the process.
func (w *worker) stop() (err error) {
	<-w.startDone
	if w.process != nil {
		err = w.process.Close()
	}
	w.pool.mu.Lock()
	defer w.pool.mu.Unlock()
	delete(w.pool.runningWorkers, w)
	return err
}

// Close stops all plugins, and returns after their processes have exited.
func (p *Pool) Close() error {
	p.mu.Lock()
	p.closed = true
	clear(p.acceptingWorkers)
	all := slices.Collect(maps.Keys(p.runningWorkers))
	p.mu.Unlock()

	errs := make([]error, len(all))
	var stops sync.WaitGroup
	for i, w := range all {
		stops.Go(func() { errs[i] = w.stop() })
	}

	stops.Wait()
	return errors.Join(errs...)
}
