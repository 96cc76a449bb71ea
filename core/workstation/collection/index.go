package collection

import (
	"crypto/sha256"
	"encoding/json"
	"io"
	"io/fs"
	"path"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// indexEntry describes a local file for as long as it has this size and LocalTime.
type indexEntry struct {
	Name wire.Exact `json:"name"` // see index.nameOf
	wire.FileStart
	wire.FileTime       // on the machine
	LocalTime     int64 `json:"local_ns"`
}

// index remembers the content of one machine's files. It is only a cache.
type index struct {
	*Collection
	id      string
	entries map[string]indexEntry
	isDirty bool
}

// openIndex treats a missing or damaged index as empty.
func (c *Collection) openIndex(id string) *index {
	x := &index{Collection: c, id: id, entries: map[string]indexEntry{}}
	var list []indexEntry
	if text, err := c.root.ReadFile(path.Join(indexDir, id)); err == nil && json.Unmarshal(text, &list) == nil {
		for _, e := range list {
			x.entries[string(e.Name)] = e
		}
	}
	return x
}

// nameOf returns a file's name in the index, which survives a rename of the machine's directory.
func (i *index) nameOf(file string) string { return strings.TrimPrefix(file, i.Machines[i.id].Dir+"/") }

// store writes the entries of the files that still exist.
func (i *index) store() error {
	if !i.isDirty {
		return nil
	}
	var list []indexEntry
	for name, e := range i.entries {
		if i.exists(path.Join(i.Machines[i.id].Dir, name)) || i.exists(name) {
			list = append(list, e)
		}
	}

	text, _ := json.Marshal(list) // no field can fail
	if err := i.root.MkdirAll(indexDir, 0o700); err != nil {
		return err
	}
	return durable.WriteFile(i.path(path.Join(indexDir, i.id)), text, 0o600)
}

// lookup returns a file's entry. Without a valid one, it has no hash, and the local time stands for the machine's.
func (i *index) lookup(file string, info fs.FileInfo) indexEntry {
	if e, found := i.entries[i.nameOf(file)]; found && e.Size == info.Size() && e.LocalTime == info.ModTime().UnixNano() {
		return e
	}
	return indexEntry{wire.Exact(i.nameOf(file)), wire.FileStart{Size: info.Size()}, wire.FileTime{ModTime: info.ModTime().Unix()}, info.ModTime().UnixNano()}
}

// content is like lookup, but reads the file if its hash is unknown.
func (i *index) content(file string) (e indexEntry, err error) {
	info, err := i.root.Lstat(file)
	if err != nil {
		return e, err
	}
	if e = i.lookup(file, info); e.SHA256 == nil {
		if e.FileStart, err = i.digest(file); err == nil {
			i.put(e)
		}
	}
	return e, err
}

func (i *index) put(e indexEntry) {
	i.entries[string(e.Name)] = e
	i.isDirty = true
}

func (c *Collection) digest(name string) (wire.FileStart, error) {
	file, err := c.openRegular(name)
	if err != nil {
		return wire.FileStart{}, err
	}
	defer file.Close()

	digest := sha256.New()
	size, err := io.Copy(digest, file)
	return wire.FileStart{Size: size, SHA256: digest.Sum(nil)}, err
}

// finder returns a function that names a file with some content, or "". It searches the machine's files, parts and former
// content as they are at its first call, except for those below "except". Callers verify the content that they rely on.
func (i *index) finder(except string) func(wire.FileStart) string {
	var bySize map[int64][]string
	byHash := map[string]string{}
	return func(want wire.FileStart) string {
		if bySize == nil {
			bySize = map[int64][]string{}
			dir := i.Machines[i.id].Dir
			for _, top := range []string{dir, path.Join(partialDir, i.id), path.Join(replacedDir, dir)} {
				i.eachFile(top, func(name string, info fs.FileInfo) {
					if !strings.HasPrefix(name, except+"/") {
						bySize[info.Size()] = append(bySize[info.Size()], name)
					}
				})
			}
		}
		for byHash[string(want.SHA256)] == "" && len(bySize[want.Size]) > 0 {
			name := bySize[want.Size][0]
			bySize[want.Size] = bySize[want.Size][1:]
			if e, err := i.content(name); err == nil {
				byHash[string(e.SHA256)] = name
			}
		}
		return byHash[string(want.SHA256)]
	}
}
