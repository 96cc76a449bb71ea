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

	mu          sync.Mutex
	closed      bool
	accepting   map[poolKey]*worker // the processes that accept new users
	running     map[*worker]bool
	unshareable map[poolKey]bool // the transports that cannot be shared
}

type poolKey struct{ path, sha256 string }

// worker is a process of a Pool.
type worker struct {
	pool *Pool
	key  poolKey

	// The user that starts the process sets these fields before it closes `ready`.
	ready    chan struct{}
	process  *Process
	service  sdk.ServiceManager
	hosts    *transportHosts // nil unless the plugin is a shared transport
	startErr error           // why the process did not start, unless its user gave up

	// Pool.mu guards these fields.
	users     int
	idleTimer *time.Timer
}

// SharedService is one user's access to a service manager plugin.
type SharedService struct {
	sdk.ServiceManager
	worker  *worker
	release func() error
}

// Description returns the plugin's description from the lock file.
func (s *SharedService) Description() sdk.Description { return s.worker.process.Description() }

// Close gives the plugin back to its pool.
func (s *SharedService) Close() error { return s.release() }

// Service returns the service manager plugin with this name, such as systemd.
func (p *Pool) Service(ctx context.Context, name string) (*SharedService, error) {
	f, err := p.Catalog.Find(sdk.KindService, name)
	if err != nil {
		return nil, err
	}

	w, err := p.acquire(ctx, f, func(w *worker) error {
		s, err := p.Catalog.launchService(ctx, f)
		if err == nil {
			w.process, w.service = s.Process, s.ServiceManager
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	return &SharedService{w.service, w, sync.OnceValue(w.release)}, nil
}

// acquire returns a running process and counts the caller as its user. If there is none, it calls start().
func (p *Pool) acquire(ctx context.Context, f Found, start func(*worker) error) (*worker, error) {
	for {
		w, isNew, err := p.addUser(poolKey{f.Path, f.Entry.SHA256})
		if err != nil {
			return nil, err
		}
		if isNew {
			return w, w.start(ctx, start)
		}

		select {
		case <-w.ready:
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), w.release())
		}

		if p.isAccepting(w) && w.isHealthy() {
			return w, nil
		}

		w.retire()
		_ = w.release() // the process is of no use, so its end does not matter to the caller
		if w.startErr != nil {
			return nil, w.startErr
		}
	}
}

func (p *Pool) addUser(key poolKey) (w *worker, isNew bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		return nil, false, errors.New("cannot start a plugin: fleet is exiting")
	}

	if w := p.accepting[key]; w != nil {
		w.users++
		return w, false, nil
	}

	if p.accepting == nil {
		p.accepting, p.running = map[poolKey]*worker{}, map[*worker]bool{}
		p.unshareable = map[poolKey]bool{}
	}

	w = &worker{pool: p, key: key, ready: make(chan struct{}), users: 1}
	p.running[w] = true
	if !p.unshareable[key] {
		p.accepting[key] = w
	}

	return w, true, nil
}

func (p *Pool) isAccepting(w *worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.accepting[w.key] == w
}

// isHealthy reports whether a started process can serve another user. A service manager that has missed a deadline may be
// frozen. A transport misses deadlines whenever a host is down, so closeConnection tests it instead.
func (w *worker) isHealthy() bool {
	if w.process == nil || w.process.proc.describeExit() != "" {
		return false
	}
	return w.service == nil || !w.process.missedDeadline.Load()
}

// w.start starts the process. If that fails, it releases the worker.
func (w *worker) start(ctx context.Context, start func(*worker) error) error {
	err := start(w)
	if err == nil {
		close(w.ready)
		return nil
	}

	if ctx.Err() == nil {
		w.startErr = err
	}

	w.retire()
	close(w.ready)
	_ = w.release() // err says more
	return err
}

// retire keeps new users from the process.
func (w *worker) retire() {
	p := w.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.accepting[w.key] == w {
		delete(p.accepting, w.key)
	}
}

// release removes one user. The last user of a retired process stops it.
func (w *worker) release() error {
	p := w.pool
	p.mu.Lock()
	w.users--
	unused, retired := w.users == 0, p.accepting[w.key] != w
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
	unused := w.users == 0 && p.accepting[w.key] == w
	if unused {
		delete(p.accepting, w.key)
	}
	p.mu.Unlock()

	if !unused {
		return
	}
	if err := w.stop(); err != nil {
		p.Catalog.log().Warn("cannot stop an unused plugin", "file", w.key.path, "error", err)
	}
}

// w.stop waits for the start, which has a deadline, and then stops the process.
func (w *worker) stop() (err error) {
	<-w.ready
	if w.process != nil {
		err = w.process.Close()
	}
	w.pool.mu.Lock()
	defer w.pool.mu.Unlock()
	delete(w.pool.running, w)
	return err
}

// Close stops all plugins, and returns after their processes have exited.
func (p *Pool) Close() error {
	p.mu.Lock()
	p.closed = true
	clear(p.accepting)
	all := slices.Collect(maps.Keys(p.running))
	p.mu.Unlock()

	errs := make([]error, len(all))
	var stops sync.WaitGroup
	for i, w := range all {
		stops.Go(func() { errs[i] = w.stop() })
	}

	stops.Wait()
	return errors.Join(errs...)
}
