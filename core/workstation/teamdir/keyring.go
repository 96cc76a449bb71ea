package teamdir

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/secret"
)

// keyRing finds private keys by their public halves. It opens sealed halves only on demand, because a team has one for each
// removal. A key proves itself, so it does not matter where a sealed half comes from.
type keyRing struct {
	dir    string
	known  map[string]*depot.Key   // by tag
	sealed map[string][]sealedHalf // by the tag of the key inside
}

type sealedHalf struct {
	name, reader string // the reader is a tag
	content      []byte // nil for a file of the directory
}

func newKeyRing(dir string, known []*depot.Key) *keyRing {
	r := &keyRing{dir: dir, known: map[string]*depot.Key{}, sealed: map[string][]sealedHalf{}}
	for _, key := range known {
		r.known[tag(key.Reader())] = key
	}
	found, _ := names(dir, KeysDir) // the ring then lacks the keys
	for _, name := range found {
		r.offer(filepath.Join(KeysDir, name), nil)
	}
	return r
}

func (r *keyRing) offer(name string, content []byte) {
	if words := strings.Split(filepath.Base(name), "-"); len(words) == 3 && len(content) <= maxHalf {
		r.sealed[words[0]] = append(r.sealed[words[0]], sealedHalf{name, words[1], content})
	}
}

// find returns the private half of a key, or nil.
func (r *keyRing) find(public string) *depot.Key {
	for _, half := range r.sealed[tag(public)] {
		r.open(half.reader) // the directory's key is sealed for the team's
	}
	r.open(tag(public))
	if key := r.known[tag(public)]; key != nil && key.Reader() == public {
		return key
	}
	return nil
}

// open adds the key with a tag to the known ones, if one of them opens it. It tries each half once.
func (r *keyRing) open(wanted string) {
	var untried []sealedHalf
	for _, half := range r.sealed[wanted] {
		reader := r.known[half.reader]
		if reader == nil {
			untried = append(untried, half)
			continue
		}
		if r.known[wanted] != nil {
			break
		}
		if half.content == nil {
			half.content, _ = readFile(r.dir, half.name, maxHalf) // it then opens nothing
		}
		if key := openSealedHalf(half.content, reader); key != nil && tag(key.Reader()) == wanted {
			r.known[wanted] = key
		}
	}
	r.sealed[wanted] = untried
}

// findAll returns each of the keys that the ring has once.
func (r *keyRing) findAll(public []string) (keys []*depot.Key) {
	for _, one := range slices.Compact(slices.Sorted(slices.Values(public))) {
		if key := r.find(one); key != nil {
			keys = append(keys, key)
		}
	}
	return keys
}

func formatKeys(keys []*depot.Key) (text []byte) {
	for _, key := range keys {
		text = fmt.Appendln(text, key.Secret().Reveal())
	}
	return text
}

// maxEnvelope is the maximum size of a result of formatKeys, in bytes.
const maxEnvelope = 1 << 20

// parseKeys skips what is not a key.
func parseKeys(text []byte) (keys []*depot.Key) {
	for line := range strings.FieldsSeq(string(text[:min(len(text), maxEnvelope)])) {
		if key, err := depot.ParseKey(secret.Of(line)); err == nil {
			keys = append(keys, key)
		}
	}
	return keys
}
