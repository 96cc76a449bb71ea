package teamdir

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/secret"
)

// keyRing looks up the team's private age keys by public key. Every removal of a member adds a key, so there can be
// many, and the ring decrypts them only on demand. It checks each private key against the public key, so the encrypted
// files need not be trusted.
type keyRing struct {
	teamDir        string
	decryptedByTag map[string]*depot.AgeKey // by tag
	sealedByTag    map[string][]sealedKey   // by the tag of the key inside
}

type sealedKey struct {
	fileName, recipientTag string // recipientTag is the tag of the key that can decrypt it
	content                []byte // nil means that it must be read from the directory
}

func newKeyRing(dir string, known []*depot.AgeKey) *keyRing {
	r := &keyRing{teamDir: dir, decryptedByTag: map[string]*depot.AgeKey{}, sealedByTag: map[string][]sealedKey{}}
	for _, key := range known {
		r.decryptedByTag[ageKeyTag(key.PublicKey())] = key
	}
	found, _ := listFileNames(dir, KeysDir) // on an error, find returns nil for these keys
	for _, name := range found {
		r.addSealed(filepath.Join(KeysDir, name), nil)
	}
	return r
}

func (r *keyRing) addSealed(name string, content []byte) {
	if words := strings.Split(filepath.Base(name), "-"); len(words) == 3 && len(content) <= maxSealedKey {
		r.sealedByTag[words[0]] = append(r.sealedByTag[words[0]], sealedKey{name, words[1], content})
	}
}

// privateKeyFor returns the private key for a public key, or nil.
func (r *keyRing) privateKeyFor(public string) *depot.AgeKey {
	for _, sealed := range r.sealedByTag[ageKeyTag(public)] {
		r.tryDecrypt(sealed.recipientTag) // the directory's key is encrypted for the team's key, so decrypt that first
	}
	r.tryDecrypt(ageKeyTag(public))
	if key := r.decryptedByTag[ageKeyTag(public)]; key != nil && key.PublicKey() == public {
		return key
	}
	return nil
}

// tryDecrypt tries to decrypt the private key with the tag "wanted", using the keys that the ring already knows. It tries
// each encrypted copy at most once.
func (r *keyRing) tryDecrypt(wanted string) {
	var untried []sealedKey
	for _, sealed := range r.sealedByTag[wanted] {
		reader := r.decryptedByTag[sealed.recipientTag]
		if reader == nil {
			untried = append(untried, sealed)
			continue
		}

		if r.decryptedByTag[wanted] != nil {
			break
		}
		if sealed.content == nil {
			sealed.content, _ = readNormalizedFile(r.teamDir, sealed.fileName, maxSealedKey) // an unreadable file fails to decrypt below
		}
		if key := openSealedKey(sealed.content, reader); key != nil && ageKeyTag(key.PublicKey()) == wanted {
			r.decryptedByTag[wanted] = key
		}
	}

	r.sealedByTag[wanted] = untried
}

// privateKeysFor returns the private keys that the ring has for these public keys, without duplicates.
func (r *keyRing) privateKeysFor(public []string) (keys []*depot.AgeKey) {
	for _, one := range slices.Compact(slices.Sorted(slices.Values(public))) {
		if key := r.privateKeyFor(one); key != nil {
			keys = append(keys, key)
		}
	}
	return keys
}

func formatPrivateKeys(keys []*depot.AgeKey) (text []byte) {
	for _, key := range keys {
		text = fmt.Appendln(text, key.Secret().Reveal())
	}
	return text
}

// maxEnvelopeBytes limits the size, in bytes, of the private keys in an invitation's envelope or a key backup.
const maxEnvelopeBytes = 1 << 20

// parsePrivateKeys parses the output of formatPrivateKeys, and skips anything that is not a private key.
func parsePrivateKeys(text []byte) (keys []*depot.AgeKey) {
	for line := range strings.FieldsSeq(string(text[:min(len(text), maxEnvelopeBytes)])) {
		if key, err := depot.ParseAgeKey(secret.FromString(line)); err == nil {
			keys = append(keys, key)
		}
	}
	return keys
}
