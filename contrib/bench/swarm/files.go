package swarm

import (
	"io/fs"
	"slices"
	"sync"
)

// files is a directory in memory. It implements credential.FS.
type files struct {
	mu sync.Mutex
	m  map[string][]byte
}

func (f *files) Read(name string) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b, ok := f.m[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return b, nil
}

func (f *files) Write(name string, data []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.m[name] = slices.Clone(data)
	return nil
}

func (f *files) Rename(from, to string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	b, ok := f.m[from]
	if !ok {
		return fs.ErrNotExist
	}
	f.m[to] = b
	delete(f.m, from)
	return nil
}

func (f *files) Link(from, to string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	b, ok := f.m[from]
	if !ok {
		return fs.ErrNotExist
	}
	f.m[to] = b
	return nil
}

func (f *files) Remove(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.m, name)
	return nil
}

func (f *files) Sync(string) error     { return nil }
func (f *files) SyncDir() error        { return nil }
func (f *files) Lock() (func(), error) { return func() {}, nil }
func newFiles() *files                 { return &files{m: map[string][]byte{}} }
