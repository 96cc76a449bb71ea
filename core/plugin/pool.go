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

// idleTime is how long a plugin in a Pool keeps running without a user.
const idleTime = 10 * time.Second

// Pool runs one process for all users of a plugin. It is safe for concurrent use.
//
//   - Each request searches the catalog, so a plugin that was removed or replaced gets no new users.
//   - A process that has exited or has stopped answering gets no new users. The next request starts another one.
//   - A process is stopped idleTime after its last user has left, and by Close at the latest.
//   - A transport that is no sdk.SharedTransport gets a process for each connection.
type Pool struct {
	Catalog *Catalog

	mu      sync.Mutex
	closed  bool
	current map[poolKey]*member // the processes that accept new users
	running map[*member]bool
	single  map[poolKey]bool // the transports that cannot be shared
}

type poolKey struct{ path, sha256 string }

// member is a process of a Pool.
type member struct {
	pool *Pool
	key  poolKey

	// The user that starts the process sets these fields before it closes `ready`.
	ready   chan struct{}
	process *Process
	service sdk.ServiceManager
	hosts   *transportHosts // nil unless the plugin is a shared transport
	failure error           // why the process did not start, unless its user gave up

	// Pool.mu guards these fields.
	users int
	idle  *time.Timer
}

// SharedService is one user's access to a service manager plugin.
type SharedService struct {
	sdk.ServiceManager
	member  *member
	release func() error
}

// Description returns the plugin's description from the lock file.
func (s *SharedService) Description() sdk.Description { return s.member.process.Description() }

// Close gives the plugin back to its pool.
func (s *SharedService) Close() error { return s.release() }

// Service returns the service manager plugin with this name, such as systemd.
func (p *Pool) Service(ctx context.Context, name string) (*SharedService, error) {
	f, err := p.Catalog.Find(sdk.KindService, name)
	if err != nil {
		return nil, err
	}

	m, err := p.acquire(ctx, f, func(m *member) error {
		s, err := p.Catalog.launchService(ctx, f)
		if err == nil {
			m.process, m.service = s.Process, s.ServiceManager
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	return &SharedService{m.service, m, sync.OnceValue(m.release)}, nil
}

// acquire returns a running process and counts the caller as its user. If there is none, it calls start().
func (p *Pool) acquire(ctx context.Context, f Found, start func(*member) error) (*member, error) {
	for {
		m, isNew, err := p.join(poolKey{f.Path, f.Entry.SHA256})
		if err != nil {
			return nil, err
		}
		if isNew {
			return m, m.start(ctx, start)
		}

		select {
		case <-m.ready:
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), m.release())
		}

		if p.accepts(m) && m.works() {
			return m, nil
		}

		m.retire()
		_ = m.release() // the process is of no use, so its end does not matter to the caller
		if m.failure != nil {
			return nil, m.failure
		}
	}
}

func (p *Pool) join(key poolKey) (m *member, isNew bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		return nil, false, errors.New("cannot start a plugin: fleet is exiting")
	}

	if m := p.current[key]; m != nil {
		m.users++
		return m, false, nil
	}

	if p.current == nil {
		p.current, p.running = map[poolKey]*member{}, map[*member]bool{}
		p.single = map[poolKey]bool{}
	}

	m = &member{pool: p, key: key, ready: make(chan struct{}), users: 1}
	p.running[m] = true
	if !p.single[key] {
		p.current[key] = m
	}

	return m, true, nil
}

func (p *Pool) accepts(m *member) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current[m.key] == m
}

// works reports whether a started process can serve another user. A service manager that has missed a deadline may be
// frozen. A transport misses deadlines whenever a host is down, so hangUp tests it instead.
func (m *member) works() bool {
	if m.process == nil || m.process.proc.ended() != "" {
		return false
	}
	return m.service == nil || !m.process.late.Load()
}

// m.start starts the process. If that fails, it releases the member.
func (m *member) start(ctx context.Context, start func(*member) error) error {
	err := start(m)
	if err == nil {
		close(m.ready)
		return nil
	}

	if ctx.Err() == nil {
		m.failure = err
	}

	m.retire()
	close(m.ready)
	_ = m.release() // err says more
	return err
}

// retire keeps new users from the process.
func (m *member) retire() {
	p := m.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current[m.key] == m {
		delete(p.current, m.key)
	}
}

// release removes one user. The last user of a retired process stops it.
func (m *member) release() error {
	p := m.pool
	p.mu.Lock()
	m.users--
	unused, retired := m.users == 0, p.current[m.key] != m
	if unused && !retired {
		if m.idle != nil {
			m.idle.Stop()
		}
		m.idle = time.AfterFunc(idleTime, m.stopIfUnused)
	}
	p.mu.Unlock()

	if unused && retired {
		return m.stop()
	}

	return nil
}

func (m *member) stopIfUnused() {
	p := m.pool
	p.mu.Lock()
	unused := m.users == 0 && p.current[m.key] == m
	if unused {
		delete(p.current, m.key)
	}
	p.mu.Unlock()

	if !unused {
		return
	}
	if err := m.stop(); err != nil {
		p.Catalog.log().Warn("cannot stop an unused plugin", "file", m.key.path, "error", err)
	}
}

// m.stop waits for the start, which has a deadline, and then stops the process.
func (m *member) stop() (err error) {
	<-m.ready
	if m.process != nil {
		err = m.process.Close()
	}
	m.pool.mu.Lock()
	defer m.pool.mu.Unlock()
	delete(m.pool.running, m)
	return err
}

// Close stops all plugins, and returns after their processes have exited.
func (p *Pool) Close() error {
	p.mu.Lock()
	p.closed = true
	clear(p.current)
	all := slices.Collect(maps.Keys(p.running))
	p.mu.Unlock()

	errs := make([]error, len(all))
	var stops sync.WaitGroup
	for i, m := range all {
		stops.Go(func() { errs[i] = m.stop() })
	}

	stops.Wait()
	return errors.Join(errs...)
}
