package teamdir

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/BurntSushi/toml"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// SigningKey signs texts with a person's SSH key.
type SigningKey interface {
	Sign(message []byte, namespace string) ([]byte, error)
}

// Writer writes the successors of what a computer has accepted. It does not update Accepted, so it writes each subject
// at most once. The caller reads the directory again afterwards.
type Writer struct {
	Accepted *Accepted
	Key      SigningKey
}

const readme = `This is the directory of a team that uses fleet. Run "fleet help team" to learn more.

fleet writes and signs the files, so do not edit them. They contain no secret.
If a file in machines/ has a merge conflict, take one side as a whole.
If a file in people/ has one, keep both sides.
`

// Create writes the first list of a new team, whose only member is its administrator.
func Create(dir string, admin teamlist.Member, key SigningKey) error {
	list := List{Header: Header{Kind: KindList, Team: rand.Text(), Number: 1}, Roster: teamlist.Roster{Members: []teamlist.Member{admin}}}
	if err := checkList(&list); err != nil {
		return err
	}
	content, err := sign(list, key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	err = durable.CreateFile(filepath.Join(dir, "README"), []byte(readme), 0o644)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return writeFile(dir, listFile(1), content)
}

// header returns the header of the next entry in a file.
func (w Writer) header(kind, file string) Header {
	list := &w.Accepted.View.List
	header := Header{Kind: kind, Team: list.Team, List: list.Number, Number: 1}
	if latest := w.Accepted.Latest[file]; latest.List == list.Number {
		header.Number += latest.Number
	}
	return header
}

// Settings writes the settings. It sets the header.
func (w Writer) Settings(s Settings) error {
	s.Header = w.header(KindSettings, SettingsFile)
	if err := checkSettings(&s); err != nil {
		return err
	}
	return write(w, SettingsFile, s)
}

// Machine writes the entry of a machine. It sets the header.
func (w Writer) Machine(m Machine) error {
	m.Header = w.header(KindMachine, machineFile(m.ID))
	if err := checkMachine(&m, m.ID); err != nil {
		return err
	}
	return write(w, machineFile(m.ID), m)
}

// Restore writes the accepted entries that the directory has lost, and returns their number.
func (w Writer) Restore() (restored int, err error) {
	a := w.Accepted
	if a.Lost[SettingsFile] {
		if err := w.Settings(a.Settings.Value); err != nil {
			return 0, err
		}
		restored++
	}
	for _, m := range a.All() {
		if !a.Lost[machineFile(m.ID)] {
			continue
		}
		if err := w.Machine(m); err != nil {
			return restored, err
		}
		restored++
	}
	return restored, nil
}

// Add appends a key of the kind team.KindKey or team.KindComputer to a person's file.
func (w Writer) Add(person, kind, key string) error {
	addition := Addition{Header: w.header(kind, personFile(person)), Person: person, Key: key}
	for _, a := range w.Accepted.Additions {
		if a.Value.Person == person {
			addition.Number = max(addition.Number, a.Value.Number+1)
		}
	}
	if err := checkAddition(&addition, addition.Team, person); err != nil {
		return err
	}
	dir := w.Accepted.View.Dir
	blocks, err := readBlocks(dir, personFile(person))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot read %s: %w", filepath.Join(dir, personFile(person)), err)
	}
	var content []byte
	for _, b := range blocks {
		content = fmt.Appendf(content, "%s%s\n", b.text, b.signature)
	}
	signed, err := sign(addition, w.Key)
	if err != nil {
		return err
	}
	return writeFile(dir, personFile(person), append(content, signed...))
}

func write[T document](w Writer, name string, value T) error {
	content, err := sign(value, w.Key)
	if err != nil {
		return err
	}
	return writeFile(w.Accepted.View.Dir, name, content)
}

func sign[T document](value T, key SigningKey) ([]byte, error) {
	var text bytes.Buffer
	encoder := toml.NewEncoder(&text)
	encoder.Indent = ""
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	text.WriteByte('\n')
	signature, err := key.Sign(text.Bytes(), wire.NamespaceTeam)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(text.Bytes(), "%s\n", bytes.TrimSpace(signature)), nil
}

func writeFile(dir, name string, content []byte) error {
	path := filepath.Join(dir, name)
	if len(content) > maxFile {
		return fmt.Errorf("cannot write %s: it would be larger than %d bytes", path, maxFile)
	}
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
