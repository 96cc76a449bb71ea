package teamlist

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// History is what a party must remember of a list and of all lists before it, so that it can drop their texts.
type History struct {
	Lists map[Digest]PastList
	// LastRemovalByKey has, by fingerprint, the number of the latest list that names a key as a former one.
	LastRemovalByKey map[string]int64
}

// PastList is one list of a History.
type PastList struct {
	Number            int64
	SignerFingerprint string // a fingerprint
}

// withLists returns a copy that also has these lists.
func (h History) withLists(lists map[Digest]*SignedList) History {
	next := History{Lists: map[Digest]PastList{}, LastRemovalByKey: map[string]int64{}}
	maps.Copy(next.Lists, h.Lists)
	maps.Copy(next.LastRemovalByKey, h.LastRemovalByKey)
	for d, s := range lists {
		next.Lists[d] = PastList{s.VersionNumber, s.SignerFingerprint}
		for _, f := range s.FormerKeys {
			next.LastRemovalByKey[f.Fingerprint] = max(next.LastRemovalByKey[f.Fingerprint], s.VersionNumber)
		}
	}
	return next
}

// format returns a line "signed FINGERPRINT NUMBER=DIGEST…" for each signer, and "removed FINGERPRINT NUMBER" for each key.
func (h History) format() (text []byte) {
	bySigner := map[string][]byte{}
	for _, d := range slices.Sorted(maps.Keys(h.Lists)) {
		past := h.Lists[d]
		bySigner[past.SignerFingerprint] = fmt.Appendf(bySigner[past.SignerFingerprint], " %d=%s", past.Number, d)
	}

	for _, signer := range slices.Sorted(maps.Keys(bySigner)) {
		text = fmt.Appendf(text, "%ssigned %s%s\n", signerfile.ChainLinePrefix, signer, bySigner[signer])
	}

	for _, key := range slices.Sorted(maps.Keys(h.LastRemovalByKey)) {
		text = fmt.Appendf(text, "%sremoved %s %d\n", signerfile.ChainLinePrefix, key, h.LastRemovalByKey[key])
	}

	return text
}

func (h *History) parseListsBySignerLine(line string) error {
	signer, lists, _ := strings.Cut(line, " ")
	if h.Lists == nil {
		h.Lists = map[Digest]PastList{}
	}

	for word := range strings.FieldsSeq(lists) {
		digits, digest, _ := strings.Cut(word, "=")
		number, err := strconv.ParseInt(digits, 10, 64)
		if err != nil || !Digest(digest).Valid() {
			return errUpdate
		}
		h.Lists[Digest(digest)] = PastList{number, signer}
	}

	return nil
}

func (h *History) parseRemovedLine(line string) error {
	key, digits, _ := strings.Cut(line, " ")
	number, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || !wire.IsFingerprint(key) {
		return errUpdate
	}
	if h.LastRemovalByKey == nil {
		h.LastRemovalByKey = map[string]int64{}
	}
	h.LastRemovalByKey[key] = number
	return nil
}
