package teamlist

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"

	"fleet.example/fleet/core/protocol/signerfile"
)

const (
	// MaxUpdate is the maximum size of the text of an update, in bytes.
	MaxUpdate = 16 << 20
	// maxAdditions limits the signatures that a stranger's update costs.
	maxAdditions = 4096
)

// Update brings a party to a list. Nothing has verified it.
type Update struct {
	First     Digest // the team's identity
	Head      Digest
	Lists     []File // it can leave out those that the party has
	Additions []File
}

// Format returns the update as lines that are comments in a list of signers.
func (u Update) Format() []byte {
	text := fmt.Appendf(nil, "%sfirst %s\n%[1]shead %[3]s\n", signerfile.ChainLine, u.First, u.Head)
	for _, f := range u.Lists {
		text = fmt.Appendf(text, "%slist %s\n", signerfile.ChainLine, base64.StdEncoding.EncodeToString(f))
	}
	for _, f := range u.Additions {
		text = fmt.Appendf(text, "%sadded %s\n", signerfile.ChainLine, base64.StdEncoding.EncodeToString(f))
	}
	return text
}

// ErrNoUpdate means that a text has no line of an update.
var ErrNoUpdate = errors.New("it has no chain of a team's lists")

var errUpdate = errors.New("the chain of the team's lists is malformed or too large")

// ParseUpdate reads the lines that Format has written, and skips all others.
func ParseUpdate(text []byte) (u Update, err error) {
	if len(text) > MaxUpdate {
		return u, errUpdate
	}
	found := false
	for line := range bytes.Lines(text) {
		rest, isChain := bytes.CutPrefix(bytes.TrimSpace(line), []byte(signerfile.ChainLine))
		if !isChain {
			continue
		}
		found = true
		word, value, _ := bytes.Cut(rest, []byte(" "))
		if err := u.set(string(word), value); err != nil {
			return Update{}, errUpdate
		}
	}
	switch {
	case !found:
		return Update{}, ErrNoUpdate
	case !u.First.Valid() || !u.Head.Valid() || len(u.Lists) > MaxLists || len(u.Additions) > maxAdditions:
		return Update{}, errUpdate
	}
	return u, nil
}

func (u *Update) set(word string, value []byte) (err error) {
	var f File
	switch word {
	case "first":
		u.First = Digest(value)
	case "head":
		u.Head = Digest(value)
	case "list":
		f, err = base64.StdEncoding.AppendDecode(nil, value)
		u.Lists = append(u.Lists, f)
	case "added":
		f, err = base64.StdEncoding.AppendDecode(nil, value)
		u.Additions = append(u.Additions, f)
	}
	return err
}
