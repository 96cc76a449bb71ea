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
	// maxLists and maxAdditions limit the signatures that an unauthenticated update costs.
	maxLists     = 4096
	maxAdditions = 4096
)

// Update brings a party to a list. Nothing has verified it.
type Update struct {
	FirstListDigest Digest // the team's identity
	HeadDigest      Digest
	Lists           []SignedFile // it can leave out those that the party has
	Additions       []SignedFile
	// History stands for the lists that a pinned update leaves out. Only a party that trusts the sender believes it.
	History History
	// StepEndDigest makes the update a step, and names the list up to which it leads. HeadDigest is the goal of all steps,
	// so a program that knows no steps finds a gap, and grants nothing.
	StepEndDigest Digest
}

// FormattedSizeBound returns about the length of the result of Format, and never less.
func (u Update) FormattedSizeBound() int {
	const firstLines = 300 // bytes
	return firstLines + len(u.History.format()) + totalSizeInUpdate(u.Lists) + totalSizeInUpdate(u.Additions)
}

func totalSizeInUpdate(files []SignedFile) (size int) {
	for _, f := range files {
		size += f.sizeInUpdate()
	}
	return size
}

func (f SignedFile) sizeInUpdate() int {
	return len(signerfile.ChainLinePrefix+"added \n") + base64.StdEncoding.EncodedLen(len(f))
}

// Format returns the update as lines that are comments in a list of signers.
func (u Update) Format() []byte {
	text := fmt.Appendf(nil, "%sfirst %s\n%[1]shead %[3]s\n", signerfile.ChainLinePrefix, u.FirstListDigest, u.HeadDigest)
	if u.StepEndDigest != "" {
		text = fmt.Appendf(text, "%sstep %s\n", signerfile.ChainLinePrefix, u.StepEndDigest)
	}

	text = append(text, u.History.format()...)
	for _, f := range u.Lists {
		text = fmt.Appendf(text, "%slist %s\n", signerfile.ChainLinePrefix, base64.StdEncoding.EncodeToString(f))
	}

	for _, f := range u.Additions {
		text = fmt.Appendf(text, "%sadded %s\n", signerfile.ChainLinePrefix, base64.StdEncoding.EncodeToString(f))
	}

	return text
}

// ErrNoUpdate means that a text has no line of an update.
var ErrNoUpdate = errors.New("it does not contain a chain of member lists")

var errUpdate = errors.New("the chain of member lists is malformed or too large")

// ParseUpdate reads the lines that Format has written, and skips all others.
func ParseUpdate(text []byte) (Update, error) {
	if len(text) > MaxUpdate {
		return Update{}, errUpdate
	}
	u, err := parseUpdateUnbounded(text)
	if len(u.Lists) > maxLists || len(u.Additions) > maxAdditions {
		return Update{}, errUpdate
	}
	return u, err
}

// parseUpdateUnbounded is ParseUpdate without its limits.
func parseUpdateUnbounded(text []byte) (u Update, err error) {
	found := false
	for line := range bytes.Lines(text) {
		rest, isChain := bytes.CutPrefix(bytes.TrimSpace(line), []byte(signerfile.ChainLinePrefix))
		if !isChain {
			continue
		}
		found = true
		word, value, _ := bytes.Cut(rest, []byte(" "))
		if err := u.parseLine(string(word), value); err != nil {
			return Update{}, errUpdate
		}
	}

	switch {
	case !found:
		return Update{}, ErrNoUpdate
	case !u.FirstListDigest.Valid() || !u.HeadDigest.Valid():
		return Update{}, errUpdate
	}

	return u, nil
}

func (u *Update) parseLine(word string, value []byte) (err error) {
	var f SignedFile
	switch word {
	case "first":
		u.FirstListDigest = Digest(value)
	case "head":
		u.HeadDigest = Digest(value)
	case "step":
		u.StepEndDigest = Digest(value)
	case "signed":
		err = u.History.parseListsBySignerLine(string(value))
	case "removed":
		err = u.History.parseRemovedLine(string(value))
	case "list":
		f, err = base64.StdEncoding.AppendDecode(nil, value)
		u.Lists = append(u.Lists, f)
	case "added":
		f, err = base64.StdEncoding.AppendDecode(nil, value)
		u.Additions = append(u.Additions, f)
	}

	return err
}
