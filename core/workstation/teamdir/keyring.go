package teamdir

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/secret"
)

// keyRing finds private keys by their public keys. It decrypts them only on demand, because each removal adds a key. A
// private key is checked against its public key, so its source need not be trusted.
type keyRing struct {
	dir    string
	known  map[string]*depot.Key  // by tag
	sealed map[string][]sealedKey // by the tag of the key inside
}

type sealedKey struct {
	name, reader string // the reader is a tag
	content      []byte // nil for a file of the directory
}

func newKeyRing(dir string, known []*depot.Key) *keyRing {
	r := &keyRing{dir: dir, known: map[string]*depot.Key{}, sealed: map[string][]sealedKey{}}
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
	if words := strings.Split(filepath.Base(name), "-"); len(words) == 3 && len(content) <= maxSealedKey {
		r.sealed[words[0]] = append(r.sealed[words[0]], sealedKey{name, words[1], content})
	}
}

// find returns the private key for a public key, or nil.
func (r *keyRing) find(public string) *depot.Key {
	for _, sealed := range r.sealed[tag(public)] {
		r.open(sealed.reader) // the directory's key is sealed for the team's
	}
	r.open(tag(public))
	if key := r.known[tag(public)]; key != nil && key.Reader() == public {
		return key
	}
	return nil
}

// open decrypts the key with this tag, if a known key can. It tries each file once.
func (r *keyRing) open(wanted string) {
	var untried []sealedKey
	for _, sealed := range r.sealed[wanted] {
		reader := r.known[sealed.reader]
		if reader == nil {
			untried = append(untried, sealed)
			continue
		}
		if r.known[wanted] != nil {
			break
		}
		if sealed.content == nil {
			sealed.content, _ = readFile(r.dir, sealed.name, maxSealedKey) // it then opens nothing
		}
		if key := openSealedKey(sealed.content, reader); key != nil && tag(key.Reader()) == wanted {
			r.known[wanted] = key
		}
	}
	r.sealed[wanted] = untried
}

// findAll returns the private keys that the ring has for these public keys, without duplicates.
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
