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

// The private half of a team's key is in keys/KEY-COMPUTER-DIGEST, sealed for one computer. The file needs no signature,
// because a list names the public half. Each removal makes a new key, and the earlier ones still open earlier output.

const maxHalf = 4 << 10 // bytes

// tag stands for a public age key in a file's name.
func tag(public string) string { return digestOf([]byte(public))[:12] }

// sealedHalves returns the files in keys/ by the beginning of their names, KEY-COMPUTER.
func sealedHalves(dir string) map[string][]string {
	files := map[string][]string{}
	found, _ := names(dir, KeysDir) // the computers then lack the halves, which fleet says
	for _, name := range found {
		if i := strings.LastIndex(name, "-"); i >= 0 {
			files[name[:i]] = append(files[name[:i]], filepath.Join(KeysDir, name))
		}
	}
	return files
}

func (r *reader) findUnsealed() {
	v := &r.next.View
	sealed := sealedHalves(r.dir)
	for _, computer := range v.Readers() {
		if len(sealed[tag(v.Chain.Key)+"-"+tag(computer)]) == 0 {
			v.Chain.Unsealed = append(v.Chain.Unsealed, computer)
		}
	}
}

// OpenHalves returns the known halves, and those of the team's other keys that the directory has for this computer. "a"
// must be a result of Read for a team with a chain.
func (a *Accepted) OpenHalves(computer *depot.Key, known []*depot.Key) []*depot.Key {
	sealed := sealedHalves(a.View.Dir)
	for _, list := range a.Chain.inForce.Lists() {
		for _, name := range sealed[tag(list.Key)+"-"+tag(computer.Reader())] {
			if slices.ContainsFunc(known, func(k *depot.Key) bool { return k.Reader() == list.Key }) {
				break
			}
			if half := openHalf(a.View.Dir, name, computer); half != nil && half.Reader() == list.Key {
				known = append(known, half)
			}
		}
	}
	return known
}

// openHalf returns nil for a file that is not valid.
func openHalf(dir, name string, computer *depot.Key) *depot.Key {
	f, err := readFile(dir, name, maxHalf)
	if err != nil {
		return nil
	}
	return openSealedHalf(f, computer)
}

func openSealedHalf(f []byte, computer *depot.Key) *depot.Key {
	r, err := age.Decrypt(armor.NewReader(bytes.NewReader(f)), computer)
	if err != nil {
		return nil
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil
	}
	half, _ := depot.ParseKey(secret.Of(string(text)))
	return half
}

// Seal gives the members' computers the halves that the writer has and they lack, and returns the number of files. With
// "again", it also seals those that the directory seems to have, whose files somebody may have spoiled.
func (w Writer) Seal(again bool) (int, error) {
	return w.target().sealHalves(w.Halves, w.Accepted.View.Readers(), again)
}

// listKeys has the private halves of a list's new keys. "directory" is nil unless the depot is the carrier.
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
		_, err = t.sealHalves([]*depot.Key{keys.team}, computers, false)
	}
	if keys.directory != nil && err == nil {
		_, err = t.sealHalves([]*depot.Key{keys.directory}, []string{keys.team.Reader()}, false)
	}
	return err
}

func (t target) sealHalves(halves []*depot.Key, computers []string, again bool) (written int, err error) {
	sealed := sealedHalves(t.dir)
	for _, half := range halves {
		for _, computer := range slices.Compact(slices.Sorted(slices.Values(computers))) {
			prefix := tag(half.Reader()) + "-" + tag(computer)
			if len(sealed[prefix]) > 0 && !again {
				continue
			}
			f, err := sealHalf(half, computer)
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

func sealHalf(half *depot.Key, computer string) (teamlist.File, error) {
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
	if _, err := io.WriteString(w, half.Secret().Reveal()); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	err = armored.Close()
	return text.Bytes(), err
}
