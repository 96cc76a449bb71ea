//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Logger receives the log of a lab. A testing.TB is a Logger.
type Logger interface {
	Logf(format string, args ...any)
}

// Options are the settings of a lab.
type Options struct {
	// Label describes the lab in its record. The default is the name of the program.
	Label string
}

// Lab is one network of hosts. It is safe for concurrent use.
type Lab struct {
	id      int
	dir     string
	token   string
	log     Logger
	watcher *watcher
	closing chan struct{}
	charged atomic.Int64 // nanoseconds of CPU time outside the hosts' cgroups

	mu     sync.Mutex
	record Record
	hosts  []*Host // in the order of their numbers; a host is added before it boots
	closed bool
}

// New creates a lab that has a network and no hosts yet. Before that, it removes labs whose
// owners are dead. The context applies only to New. The caller must call Close.
func New(ctx context.Context, log Logger, opts Options) (_ *Lab, err error) {
	if err := Available(); err != nil {
		return nil, fmt.Errorf("cannot start a lab: %w", err)
	}
	if opts.Label == "" {
		opts.Label = filepath.Base(os.Args[0])
	}

	id, token, err := claim(ctx, log, opts.Label)
	if err != nil {
		return nil, err
	}

	l := &Lab{id: id, dir: filepath.Join(baseDir, strconv.Itoa(id)), token: token, log: log, closing: make(chan struct{})}
	l.watcher, err = startWatcher(l.dir, token)
	if err != nil {
		return nil, errors.Join(err, teardown(context.WithoutCancel(ctx), l.dir, token))
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()

	if l.record, err = readRecord(l.dir); err != nil {
		return nil, fmt.Errorf("cannot read lab record: %w", err)
	}

	l.record.KeyPath = l.KeyPath()
	if err := run(ctx, "", "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", l.KeyPath()); err != nil {
		return nil, err
	}

	if err := l.startNetwork(ctx); err != nil {
		return nil, err
	}

	return l, l.save(func(*Record) {})
}

// ID returns the lab's number, which is also the third byte of its addresses.
func (l *Lab) ID() int { return l.id }

// PlaneAddr returns the address in the root namespace that hosts can reach. Servers for
// hosts listen here.
func (l *Lab) PlaneAddr() string { return planeAddr(l.id) }

// RouterAddr returns the source address of all connections from hosts to PlaneAddr.
func (l *Lab) RouterAddr() string { return routerAddr(l.id) }

// OperatorAddr returns the source address of connections from the root namespace to hosts.
func (l *Lab) OperatorAddr() string { return operatorAddr(l.id) }

// KeyPath returns the path of an ed25519 private key without passphrase. Every account
// accepts it, unless HostSpec.NoLabKey is set. The public key is in KeyPath+".pub".
func (l *Lab) KeyPath() string { return filepath.Join(l.dir, "key") }

// Hosts returns all hosts in the order of their creation.
func (l *Lab) Hosts() []*Host {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []*Host
	for _, h := range l.hosts {
		if h != nil {
			out = append(out, h)
		}
	}
	return out
}

// Record returns a copy of the record that describes the lab on disk.
func (l *Lab) Record() Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.record
	r.Hosts = append([]HostInfo{}, r.Hosts...)
	return r
}

// Close kills every process of the lab at once and removes everything that New and Host
// created. It has its own deadline. Further calls do no harm.
func (l *Lab) Close() error {
	l.mu.Lock()
	again := l.closed
	l.closed = true
	l.mu.Unlock()

	if again {
		return nil
	}

	close(l.closing)
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Second)
	defer cancel()

	err := l.watcher.close(ctx)
	for _, h := range l.Hosts() {
		h.wait(ctx)
	}

	return err
}

// l.save changes the record and writes it to disk. After Close was called, it writes nothing,
// because Close removes the directory.
func (l *Lab) save(change func(*Record)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.record)
	if l.closed {
		return nil
	}
	if err := writeRecord(l.dir, l.record); err != nil {
		return fmt.Errorf("cannot write lab record: %w", err)
	}
	return nil
}

func (l *Lab) publicKey() (string, error) {
	data, err := os.ReadFile(l.KeyPath() + ".pub")
	if err != nil {
		return "", fmt.Errorf("cannot read lab key: %w", err)
	}
	return strings.TrimSpace(string(data)), nil
}
