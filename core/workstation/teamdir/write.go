package teamdir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/BurntSushi/toml"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
)

// Writer writes the successors of what a computer has accepted. It does not update Accepted, so it writes each subject
// at most once. The caller reads the directory again afterwards.
type Writer struct {
	Accepted *Accepted
	Key      teamlist.SigningKey
	// Computer is the public age key of the writer's computer, and TeamKeys are the team's private keys that it has.
	Computer string
	TeamKeys []*depot.Key
	// Writing gets each new file of a team with a chain, before the directory does. It can be nil.
	Writing func(name string, f teamlist.File) error
}

// target is a directory of a team with a chain, as a place for new files.
type target struct {
	dir      string
	upgraded bool
	writing  func(name string, f teamlist.File) error // can be nil
}

func (w Writer) target() target {
	return target{dir: w.Accepted.View.Dir, upgraded: w.Accepted.View.Mode().IsUpgraded(), writing: w.Writing}
}

func (t target) write(name string, f teamlist.File) error {
	if t.writing != nil {
		if err := t.writing(name, f); err != nil {
			return err
		}
	}
	if t.upgraded {
		name, f = fenced(name, f)
	}
	return writeFile(t.dir, name, f)
}

func (t target) writeList(s *teamlist.Signed) error {
	t.upgraded = t.upgraded || s.Upgraded()
	return t.write(chainListFile(s), s.File)
}

// NeedsAdmin reports whether only an administrator can replace the accepted settings by these.
func (a *Accepted) NeedsAdmin(s Settings) bool {
	c := change{Settings: new(settingsChangeOf(a.settings(), s))}
	return a.View.Mode().HasChain() && c.needsAdmin()
}

func (a *Accepted) settings() Settings {
	if a.Settings == nil {
		return Settings{}
	}
	return a.Settings.Value
}

// Change writes what differs from the accepted settings and machines, and returns the number of entries that it has
// changed. With a chain, that takes one signature.
func (w Writer) Change(settings Settings, machines []Machine) (entries int, err error) {
	was := w.Accepted
	var c change
	if s := settingsChangeOf(was.settings(), settings); len(s.Parts) > 0 {
		c.Settings = &s
		entries++
	}
	var changed []Machine
	for _, m := range machines {
		known, exists := was.Machines[m.ID]
		if parts := changeOf(known.Value, m); len(parts.Parts) > 0 && (exists || !m.Deleted) {
			c.Machines = append(c.Machines, parts)
			changed = append(changed, m)
			entries++
		}
	}
	switch {
	case entries == 0:
		return 0, nil
	case !was.View.Mode().HasChain():
		return entries, w.changeUnchained(c.Settings != nil, settings, changed)
	}
	c.Header = w.nextHeader()
	return entries, w.writeChange(c)
}

// nextHeader returns the header of a change that follows all accepted ones.
func (w Writer) nextHeader() Header {
	was := w.Accepted
	h := Header{Kind: kindChange, Team: string(was.View.Chain.Identity), List: was.View.List.Number, Number: 1}
	if latest := was.Chain.Latest; latest.List == h.List {
		h.Number += latest.Number
	}
	return h
}

func (w Writer) writeChange(c change) error {
	if err := c.check(teamlist.Digest(c.Team)); err != nil {
		return err
	}
	f, err := sign(c, w.Key)
	if err != nil {
		return err
	}
	sub := MachinesDir
	if len(c.Images) > 0 {
		sub = ImagesDir
	} else if len(c.Machines) == 0 {
		sub = SettingsDir
	}
	name := uniqueName(fmt.Sprintf("%04d-%04d", c.List, c.Number), f)
	if len(f) > maxChange {
		return fmt.Errorf("cannot write the change: it would be larger than %d bytes", maxChange)
	}
	return w.target().write(filepath.Join(sub, name), f)
}

// Restore writes the accepted files that the directory has lost, and returns their number. With a chain, it signs nothing.
func (w Writer) Restore() (restored int, err error) {
	a := w.Accepted
	if !a.View.Mode().HasChain() {
		return w.restoreUnchained()
	}
	w.Writing = nil // the files can have come from a branch
	for name := range a.Lost {
		if err := w.target().write(name, a.Chain.Files[name]); err != nil {
			return restored, err
		}
		restored++
	}
	return restored, nil
}

// AddLists writes those of the files that are valid lists of a team with a chain, and returns how many of them are new.
func (w Writer) AddLists(files []teamlist.File) (added int, err error) {
	chain := w.Accepted.Chain.chain
	known := chain.All()
	chain.Add(files) // the others are skipped
	for _, s := range chain.All() {
		if slices.Contains(known, s) {
			continue
		}
		if err := w.target().writeList(s); err != nil {
			return added, err
		}
		added++
	}
	return added, nil
}

// Add gives a person a key of the kind KindKey or KindComputer.
func (w Writer) Add(person, kind, key string) error {
	v := &w.Accepted.View
	if !v.Mode().HasChain() {
		return w.addUnchained(person, kind, key)
	}
	f, err := teamlist.SignAddition(kind, key, v.Chain.Pin, w.Key)
	if err != nil {
		return err
	}
	return w.target().write(additionFile(person, f), f)
}

func write[T document](w Writer, name string, value T) error {
	content, err := sign(value, w.Key)
	if err != nil {
		return err
	}
	return writeLimited(w.Accepted.View.Dir, name, content, maxFile)
}

func writeLimited(dir, name string, content []byte, limit int) error {
	if len(content) > limit {
		return fmt.Errorf("cannot write %s: it would be larger than %d bytes", filepath.Join(dir, name), limit)
	}
	return writeFile(dir, name, content)
}

func sign[T document](value T, key teamlist.SigningKey) (teamlist.File, error) {
	var text bytes.Buffer
	encoder := toml.NewEncoder(&text)
	encoder.Indent = ""
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	text.WriteByte('\n')
	return teamlist.Sign(text.Bytes(), key)
}

func writeFile(dir, name string, content []byte) error {
	path := filepath.Join(dir, name)
	if parent := filepath.Dir(path); parent != dir {
		if err := checkSubdirectory(parent); err != nil {
			return err
		}
	}
	if err := durable.WriteFile(path, content, 0o644); err != nil {
		return fmt.Errorf("cannot write %s: %w", path, err)
	}
	return nil
}

// checkSubdirectory creates the directory if it is missing. It refuses a symbolic link, with which somebody who can push
// could direct a write to another place of the person's computer.
func checkSubdirectory(path string) error {
	if err := os.Mkdir(path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := os.Lstat(path)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", path)
	}
	return err
}

// uniqueName returns a name that no other content gets. It covers the signature, because two people can sign the same text.
func uniqueName(prefix string, f teamlist.File) string { return prefix + "-" + digestOf(f)[:12] }
