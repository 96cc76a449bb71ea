//go:build integration

package model

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"
	"syscall"
)

// disk is a directory that can lose unsynced data in a power cut. Unsynced files can be truncated. Of the directory
// changes since the last SyncDir, the first n survive, for any n from none to all.
type disk struct {
	mu      sync.Mutex // guards all fields except lock; no goroutine waits while it holds mu
	lock    sync.Mutex // process.Lock locks this mutex
	now     map[string]*inode
	durable map[string]*inode
	ops     []func(map[string]*inode) // changes since the last SyncDir
	full    bool
	unread  bool // reads fail, as in a process that cannot open more files
	// written is called with the complete content of each written file.
	written func(data []byte)
}

type inode struct {
	data   string
	synced bool
}

var (
	errFull = errors.New("no space left on device")
	errRead = fmt.Errorf("open: %w", syscall.EMFILE)
	errDead = errors.New("the process is dead")
)

func newDisk(written func([]byte)) *disk {
	return &disk{now: map[string]*inode{}, durable: map[string]*inode{}, written: written}
}

// d.images returns all contents that the disk could have after a power cut at this moment.
func (d *disk) images() []map[string]*inode {
	d.mu.Lock()
	defer d.mu.Unlock()

	var out []map[string]*inode
	for n := range len(d.ops) + 1 {
		m := maps.Clone(d.durable)
		for _, op := range d.ops[:n] {
			op(m)
		}

		for k, v := range m {
			switch {
			case v == nil:
				delete(m, k)
			case !v.synced:
				m[k] = &inode{data: v.data[:len(v.data)/2], synced: true}
			}
		}

		out = append(out, m)
	}

	return append(out, maps.Clone(d.now))
}

// d.cut replaces the content of the disk by one of its images, as a power cut does.
func (d *disk) cut(image map[string]*inode) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.now, d.durable, d.ops = image, maps.Clone(image), nil
}

// process is the disk as one process sees it. It implements credential.FS. After the process
// has died, its calls have no effect.
type process struct {
	*disk
	dead    bool
	crashIn int // number of steps until the process crashes; 0 means never
}

// p.step runs f(), which is one disk operation of the process. If the process crashes at this
// operation, or has crashed before, p.step returns an error instead.
func (p *process) step(f func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.crashIn > 0 {
		if p.crashIn--; p.crashIn == 0 {
			p.dead = true
		}
	}
	if p.dead {
		return errDead
	}
	return f()
}

func (p *process) alive() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.dead
}

func (p *process) die() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dead = true
}

func (d *disk) change(op func(map[string]*inode)) {
	op(d.now)
	d.ops = append(d.ops, op)
}

func (p *process) Read(name string) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	f := p.now[name]
	switch {
	case p.dead:
		return nil, errDead
	case p.unread:
		return nil, errRead
	case f == nil:
		return nil, fs.ErrNotExist
	}

	return []byte(f.data), nil
}

func (p *process) Write(name string, data []byte) error {
	f := &inode{}
	err := p.step(func() error {
		p.change(func(m map[string]*inode) { m[name] = f })
		if p.full {
			f.data = string(data[:len(data)/3])
			return errFull
		}
		return nil
	})
	if err != nil {
		return err
	}

	return p.step(func() error {
		f.data = string(data)
		p.written(data)
		return nil
	})
}

func (p *process) Sync(name string) error {
	return p.step(func() error {
		if p.now[name] == nil {
			return fs.ErrNotExist
		}
		p.now[name].synced = true
		return nil
	})
}

func (p *process) Rename(from, to string) error {
	return p.step(func() error {
		switch f := p.now[from]; {
		case f == nil:
			return fs.ErrNotExist
		case p.now[to] == f:
			return nil // both names are links to one file, so POSIX requires that nothing changes
		}
		p.change(func(m map[string]*inode) { m[to] = m[from]; delete(m, from) })
		return nil
	})
}

func (p *process) Link(from, to string) error {
	return p.step(func() error {
		switch {
		case p.now[from] == nil:
			return fs.ErrNotExist
		case p.now[to] != nil:
			return fs.ErrExist
		}
		p.change(func(m map[string]*inode) { m[to] = m[from] })
		return nil
	})
}

func (p *process) Remove(name string) error {
	return p.step(func() error {
		p.change(func(m map[string]*inode) { delete(m, name) })
		return nil
	})
}

func (p *process) SyncDir() error {
	return p.step(func() error {
		p.ops, p.durable = nil, maps.Clone(p.now)
		return nil
	})
}

// Lock locks a mutex. The fake clock of synctest stops while a goroutine waits for a mutex. A
// process must therefore never sleep while it holds this mutex.
func (p *process) Lock() (func(), error) {
	p.lock.Lock()
	return p.lock.Unlock, nil
}
