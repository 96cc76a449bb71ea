package teamdir

import (
	"bytes"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/secret"
)

// A team's private key is in keys/KEY-COMPUTER-DIGEST, sealed for one computer. The file needs no signature,
// because a list names the public key. Each removal makes a new key, and the earlier ones still open earlier output.

const maxSealedKey = 4 << 10 // bytes

// tag stands for a public age key in a file's name.
func tag(public string) string { return digestOf([]byte(public))[:12] }

// sealedKeyFiles returns the files in keys/ by the beginning of their names, KEY-COMPUTER.
func sealedKeyFiles(dir string) map[string][]string {
	files := map[string][]string{}
	found, _ := names(dir, KeysDir) // the computers then lack the private keys, which fleet says
	for _, name := range found {
		if i := strings.LastIndex(name, "-"); i >= 0 {
			files[name[:i]] = append(files[name[:i]], filepath.Join(KeysDir, name))
		}
	}
	return files
}

func (r *reader) findUnsealed() {
	v := &r.next.View
	sealed := sealedKeyFiles(r.dir)
	for _, computer := range v.Readers() {
		if len(sealed[tag(v.Chain.Key)+"-"+tag(computer)]) == 0 {
			v.Chain.Unsealed = append(v.Chain.Unsealed, computer)
		}
	}
}

// OpenTeamKeys returns the known keys, and those of the team's other keys that the directory has for this computer. "a"
// must be a result of Read for a team with a chain.
func (a *Accepted) OpenTeamKeys(computer *depot.Key, known []*depot.Key) []*depot.Key {
	sealed := sealedKeyFiles(a.View.Dir)
	for _, list := range a.Chain.inForce.Lists() {
		for _, name := range sealed[tag(list.Key)+"-"+tag(computer.Reader())] {
			if slices.ContainsFunc(known, func(k *depot.Key) bool { return k.Reader() == list.Key }) {
				break
			}
			if private := openKeyFile(a.View.Dir, name, computer); private != nil && private.Reader() == list.Key {
				known = append(known, private)
			}
		}
	}
	return known
}

// openKeyFile returns nil for a file that is not valid.
func openKeyFile(dir, name string, computer *depot.Key) *depot.Key {
	f, err := readFile(dir, name, maxSealedKey)
	if err != nil {
		return nil
	}
	return openSealedKey(f, computer)
}

func openSealedKey(f []byte, computer *depot.Key) *depot.Key {
	r, err := age.Decrypt(armor.NewReader(bytes.NewReader(f)), computer)
	if err != nil {
		return nil
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil
	}
	private, _ := depot.ParseKey(secret.Of(string(text)))
	return private
}

// Seal gives the members' computers the private keys that the writer has and they lack, and returns the number of files. With
// "again", it also seals those that the directory seems to have, whose files somebody may have spoiled.
func (w Writer) Seal(again bool) (int, error) {
	return w.target().sealForReaders(w.TeamKeys, w.Accepted.View.Readers(), again)
}

// listKeys has a list's new private keys. "directory" is nil unless the depot is the carrier.
type listKeys struct{ team, directory *depot.Key }

// renewKeys gives a list new keys.
func renewKeys(list *teamlist.List) (keys listKeys, err error) {
	if keys.team, err = depot.NewKey(); err != nil {
		return keys, err
	}
	list.Key = keys.team.Reader()
	list.DirectoryKey = ""
	if list.Carrier != teamlist.CarrierDepot {
		return keys, nil
	}
	if keys.directory, err = depot.NewKey(); err != nil {
		return keys, err
	}
	list.DirectoryKey = keys.directory.Reader()
	return keys, nil
}

// sealKeys seals the team's key for the computers, and the directory's key for the team's key.
func (t target) sealKeys(keys listKeys, computers []string) (err error) {
	if keys.team != nil {
		_, err = t.sealForReaders([]*depot.Key{keys.team}, computers, false)
	}
	if keys.directory != nil && err == nil {
		_, err = t.sealForReaders([]*depot.Key{keys.directory}, []string{keys.team.Reader()}, false)
	}
	return err
}

func (t target) sealForReaders(teamKeys []*depot.Key, computers []string, again bool) (written int, err error) {
	sealed := sealedKeyFiles(t.dir)
	for _, private := range teamKeys {
		for _, computer := range slices.Compact(slices.Sorted(slices.Values(computers))) {
			prefix := tag(private.Reader()) + "-" + tag(computer)
			if len(sealed[prefix]) > 0 && !again {
				continue
			}
			f, err := sealKey(private, computer)
			if err == nil {
				err = t.write(filepath.Join(KeysDir, uniqueName(prefix, f)), f)
			}
			if err != nil {
				return written, err
			}
			written++
		}
	}
	return written, nil
}

func sealKey(private *depot.Key, computer string) (teamlist.File, error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	recipient, err := age.ParseX25519Recipient(computer)
	if err != nil {
		return nil, err
	}
	var text bytes.Buffer
	armored := armor.NewWriter(&text)
	w, err := age.Encrypt(armored, recipient)
	if err != nil {
		return nil, err
	}
	if _, err := io.WriteString(w, private.Secret().Reveal()); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	err = armored.Close()
	return text.Bytes(), err
}
