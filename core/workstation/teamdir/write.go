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

// Writer signs new files and adds them to the team's directory. It gives each change the next number after those in
// Accepted, but does not update Accepted. So the caller must call ReadAndVerify again between two changes to the same
// value, or both would get the same number. Except for Upgrade, its methods need a team with a chain (see Mode.RequireWritable).
type Writer struct {
	Accepted   *AcceptedState
	SigningKey teamlist.SigningKey
	// WorkstationAgeKey is this workstation's public age key. TeamKeys are the team's private keys that this workstation holds.
	WorkstationAgeKey string
	TeamKeys          []*depot.AgeKey
	// BeforeWrite, if not nil, is called with each new file before the file is written to the directory. It is used to
	// queue uploads (see Outbox.Add).
	BeforeWrite func(name string, f teamlist.SignedFile) error
}

// dirWriter writes files into the directory of a team with a chain. For an upgraded team, it stores member lists in a form
// that an older fleet refuses (see fence.go).
type dirWriter struct {
	dir          string
	teamUpgraded bool
	beforeWrite  func(name string, f teamlist.SignedFile) error // can be nil
}

func (w Writer) dirWriter() dirWriter {
	return dirWriter{dir: w.Accepted.View.Dir, teamUpgraded: w.Accepted.View.Mode().IsUpgraded(), beforeWrite: w.BeforeWrite}
}

func (w dirWriter) write(name string, f teamlist.SignedFile) error {
	if w.beforeWrite != nil {
		if err := w.beforeWrite(name, f); err != nil {
			return err
		}
	}
	if w.teamUpgraded {
		name, f = toUpgradedFile(name, f)
	}
	return writeFile(w.dir, name, f)
}

func (w dirWriter) writeList(s *teamlist.SignedList) error {
	w.teamUpgraded = w.teamUpgraded || s.RequiresNewerCLI()
	return w.write(chainListFileName(s), s.File)
}

// SettingsNeedAdmin reports whether changing the team's settings to s requires an administrator.
func (a *AcceptedState) SettingsNeedAdmin(s Settings) bool {
	c := change{Settings: new(diffSettings(a.settings(), s))}
	return c.needsAdmin()
}

func (a *AcceptedState) settings() Settings {
	if a.Settings == nil {
		return Settings{}
	}
	return a.Settings.Value
}

// WriteChanges writes the settings and machines that differ from the accepted state, and returns how many entries changed.
// They all go into one file with one signature.
func (w Writer) WriteChanges(settings Settings, machines []Machine) (entries int, err error) {
	was := w.Accepted
	var c change
	if s := diffSettings(was.settings(), settings); len(s.ChangedParts) > 0 {
		c.Settings = &s
		entries++
	}

	for _, m := range machines {
		known, exists := was.Machines[m.ID]
		wasNeverShared := m.Deleted && !exists
		if parts := diffMachine(known.Value, m); len(parts.ChangedParts) > 0 && !wasNeverShared {
			c.Machines = append(c.Machines, parts)
			entries++
		}
	}

	if entries == 0 {
		return 0, nil
	}

	c.Header = w.nextHeader()
	return entries, w.writeChange(c)
}

// nextHeader returns a header that orders a new change after all accepted changes.
func (w Writer) nextHeader() Header {
	was := w.Accepted
	h := Header{Kind: kindChange, TeamID: string(was.View.Chain.IdentityDigest), ListNumber: was.View.MemberList.SequenceNumber, SequenceNumber: 1}
	if latest := was.Chain.LatestChangeHeader; latest.ListNumber == h.ListNumber {
		h.SequenceNumber += latest.SequenceNumber
	}
	return h
}

func (w Writer) writeChange(c change) error {
	if err := c.check(teamlist.Digest(c.TeamID)); err != nil {
		return err
	}

	f, err := encodeAndSign(c, w.SigningKey)
	if err != nil {
		return err
	}

	sub := MachinesDir
	if len(c.Images) > 0 {
		sub = ImagesDir
	} else if len(c.Machines) == 0 {
		sub = SettingsDir
	}

	stem := fmt.Sprintf("%04d-%04d", c.ListNumber, c.SequenceNumber)
	if len(c.Settings.pluginNames()) > 0 {
		stem += pinFileMark
	}

	name := nameWithDigest(stem, f)
	if len(f) > maxChangeBytes {
		return fmt.Errorf("cannot write the change: it would be larger than %d bytes", maxChangeBytes)
	}

	return w.dirWriter().write(filepath.Join(sub, name), f)
}

// RestoreMissing writes back the accepted files that are missing from the directory, and returns their number. The accepted
// state has the signed originals, so nothing needs to be signed again.
func (w Writer) RestoreMissing() (restored int, err error) {
	a := w.Accepted
	w.BeforeWrite = nil // do not upload them: they may come from a git branch that the team never merged
	for name := range a.LostFiles {
		if err := w.dirWriter().write(name, a.Chain.SignedFilesByPath[name]); err != nil {
			return restored, err
		}
		restored++
	}

	return restored, nil
}

// AddLists writes the files that are valid member lists and not yet known, and returns how many it wrote.
func (w Writer) AddLists(files []teamlist.SignedFile) (added int, err error) {
	chain := w.Accepted.Chain.listChain
	known := chain.All()
	chain.VerifyAndAdd(files) // invalid files are ignored

	for _, s := range chain.All() {
		if slices.Contains(known, s) {
			continue
		}
		if err := w.dirWriter().writeList(s); err != nil {
			return added, err
		}
		added++
	}

	return added, nil
}

// WriteKeyAddition signs and writes an extra SSH key (KindKey) or a workstation's public age key (KindComputer) for a user.
func (w Writer) WriteKeyAddition(person, kind, key string) error {
	f, err := teamlist.SignAddition(kind, key, w.Accepted.View.Chain.CurrentListPin, w.SigningKey)
	if err != nil {
		return err
	}
	return w.dirWriter().write(additionFileName(person, f), f)
}

func encodeAndSign[T document](value T, key teamlist.SigningKey) (teamlist.SignedFile, error) {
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
		if err := ensureSubdirectory(parent); err != nil {
			return err
		}
	}
	if err := durable.WriteFile(path, content, 0o644); err != nil {
		return fmt.Errorf("cannot write %s: %w", path, err)
	}
	return nil
}

// ensureSubdirectory creates a subdirectory if it is missing. It refuses a symbolic link, because anyone who can push to
// the repository could use one to redirect fleet's writes elsewhere on the user's workstation.
func ensureSubdirectory(path string) error {
	if err := os.Mkdir(path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := os.Lstat(path)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", path)
	}
	return err
}

// nameWithDigest appends a short digest of the file to prefix. The digest includes the signature, because two members may
// sign identical text.
func nameWithDigest(prefix string, f teamlist.SignedFile) string {
	return prefix + "-" + sha256Hex(f)[:12]
}
