package teamdir

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
)

const readme = `This is the directory of a team that uses fleet. Run "fleet help team" to learn more.

fleet writes and signs the files, so do not edit or remove them. They contain no readable secret.
fleet only adds files, so a merge has no conflicts.
`

// Create begins a team whose only member is its administrator, with one computer. It returns the first list's pin.
func Create(dir string, admin teamlist.Member, computer string, carrier teamlist.Carrier, key teamlist.SigningKey) (teamlist.Digest, error) {
	list := teamlist.List{Team: rand.Text(), Number: 1, Carrier: carrier, Roster: teamlist.Roster{Members: []teamlist.Member{admin}}}
	keys, err := renewKeys(&list)
	if err != nil {
		return "", err
	}
	first, err := teamlist.SignList(list, key)
	if err != nil {
		return "", err
	}
	addition, err := teamlist.SignAddition(teamlist.KindComputer, computer, first.Digest, key)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	err = durable.CreateFile(filepath.Join(dir, "README"), []byte(readme), 0o644)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	if err := writeFile(dir, personFile(admin.Name), addition); err != nil { // no other checkout can choose this name
		return "", err
	}
	to := target{dir: dir}
	if err := to.sealKeys(keys, []string{computer}); err != nil {
		return "", err
	}
	if err := to.writeList(first); err != nil {
		return "", err
	}
	return first.Digest, writeNotice(dir)
}

// Upgrade writes the list that names a carrier. The caller then runs RemoveUnchained and Fence.
func (w Writer) Upgrade(carrier teamlist.Carrier) error {
	if !w.Accepted.View.Mode().HasChain() {
		return w.beginChain(carrier)
	}
	head := w.Accepted.Chain.inForce.Head
	list := teamlist.List{Carrier: carrier, Roster: head.Roster}
	keys, err := renewKeys(&list)
	if err != nil {
		return err
	}
	next, err := teamlist.SignList(list, w.Key, head)
	if err != nil {
		return err
	}
	if err := w.target().sealKeys(keys, append(w.Accepted.View.Readers(), w.Computer)); err != nil {
		return err
	}
	return w.target().writeList(next)
}

// beginChain gives a team a chain. Its first list takes over the members, and the keys and computers that they have added.
// The writer signs the settings and the machines. The files of the released form go last, with RemoveUnchained.
func (w Writer) beginChain(carrier teamlist.Carrier) error {
	was := w.Accepted
	list := teamlist.List{Team: was.View.List.Team, Number: was.View.List.Number + 1, Upgrades: was.View.ListDigest, Carrier: carrier, Roster: was.View.List.Roster}
	keys, err := renewKeys(&list)
	if err != nil {
		return err
	}
	for i, a := range was.Additions {
		list.Additions = append(list.Additions, teamlist.Addition{Kind: a.Value.Kind, Signer: a.Signer, At: time.Unix(int64(i), 0).UTC(), Key: a.Value.Key})
	}
	first, err := teamlist.SignList(list, w.Key)
	if err != nil {
		return err
	}
	all := change{Header: Header{Kind: kindChange, Team: string(first.Digest), List: first.Number, Number: 1}}
	if was.Settings != nil {
		all.Settings = new(settingsChangeOf(Settings{}, was.Settings.Value))
	}
	for _, m := range was.All() {
		all.Machines = append(all.Machines, changeOf(Machine{}, m))
	}
	if err := w.writeChange(all); err != nil {
		return err
	}
	if err := w.target().sealKeys(keys, append(was.View.Readers(), w.Computer)); err != nil {
		return err
	}
	return w.target().writeList(first)
}

// RemoveUnchained removes the files that an upgrade has replaced, and tells released programs why. It can be repeated.
func RemoveUnchained(dir string) error {
	released := []string{SettingsFile}
	for _, sub := range []string{ListsDir, PeopleDir, MachinesDir} {
		if err := checkSubdirectory(filepath.Join(dir, sub)); err != nil {
			return err
		}
		found, err := names(dir, sub)
		if err != nil {
			return err
		}
		for _, name := range found {
			if name = filepath.Join(sub, name); isReleased(dir, name) {
				released = append(released, name)
			}
		}
	}
	for _, name := range released {
		if err := durable.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if err := writeFile(dir, "README", []byte(readme)); err != nil {
		return err
	}
	return writeNotice(dir)
}

// isReleased reports whether a file has the format of a team without a chain.
func isReleased(dir, name string) bool {
	f, _ := readFile(dir, name, maxFile)
	return slices.ContainsFunc([]string{KindList, KindMachine, KindKey, KindComputer}, func(kind string) bool {
		start := fmt.Sprintf("kind = %q\n", kind)
		return len(f) > len(start) && string(f[:len(start)]) == start
	})
}

// notice is written as the kind of a list. A fleet that knows no chain prints the unknown kind in its error, and so shows
// this text.
const notice = "that needs a newer fleet; update fleet on this computer"

// writeNotice writes the first list that a released fleet looks for. It reads only a list that the list's own administrator
// has signed, so a key is made for this one signature.
func writeNotice(dir string) error {
	_, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	signer, err := ssh.NewSignerFromKey(private)
	if err != nil {
		return err
	}
	nobody := teamlist.Member{Name: "nobody", Admin: true, Keys: []string{signerfile.Of(signer.PublicKey()).Key}}
	list := List{Header: Header{Kind: notice, Number: 1}, Roster: teamlist.Roster{Members: []teamlist.Member{nobody}}}
	return write(Writer{Accepted: &Accepted{View: View{Dir: dir}}, Key: ownKey{signer}}, listFile(1), list)
}

// ownKey signs with a private key in memory.
type ownKey struct{ signer ssh.Signer }

func (k ownKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k ownKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

// upgradeOf returns the first list of a chain that continues the accepted list of the released form, or nil. With several,
// the computer needs a pin.
func (r *reader) upgradeOf(lists []teamlist.File) (first *teamlist.Signed) {
	was := &r.previous.View
	for _, f := range lists {
		if signer, err := f.Signer(); err != nil || adminWith(&was.List, signer) == "" {
			continue
		}
		s, err := teamlist.Open(f)
		if err != nil || s.Upgrades == "" || s.Team != was.List.Team {
			continue
		}
		forgotten := func(f teamlist.Former) bool {
			return !s.IsFormer(f.Fingerprint) && !slices.Contains(s.Returned, f.Fingerprint)
		}
		if s.Upgrades != was.ListDigest && (s.Number <= was.List.Number+1 || slices.ContainsFunc(was.List.Former, forgotten)) {
			continue
		}
		if first != nil && first.Digest != s.Digest {
			return nil
		}
		first = s
	}
	return first
}
