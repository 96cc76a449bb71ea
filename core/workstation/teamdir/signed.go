package teamdir

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"unicode/utf8"

	"github.com/BurntSushi/toml"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

const (
	maxFileBytes    = 256 << 10 // bytes
	maxFiles        = 200_000   // in one subdirectory
	maxHeaderNumber = 1 << 40

	signatureBegins = "-----BEGIN SSH SIGNATURE-----\n"
	signatureEnds   = "-----END SSH SIGNATURE-----\n"
)

// document is any type that is stored as signed TOML in the directory.
type document interface {
	List | Settings | Machine | KeyAddition | change
}

// Signed is a document with a valid signature. The caller must still check that the signer is authorized.
type Signed[T document] struct {
	Value             T      `json:"value"`
	SignerFingerprint string `json:"signer"` // a fingerprint
	Digest            string `json:"digest"` // of the text and its signature
}

// signedBlock is a text and its signature.
type signedBlock struct{ text, signature []byte }

func (b signedBlock) digest() string {
	return sha256Hex(bytes.Join([][]byte{b.text, b.signature}, nil))
}

func sha256Hex(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// splitSignedBlocks divides a file's content, as returned by readNormalizedFile, into signed blocks.
func splitSignedBlocks(rest []byte) ([]signedBlock, error) {
	var blocks []signedBlock
	for len(rest) > 0 {
		text, after, begins := bytes.Cut(rest, []byte(signatureBegins))
		signature, after, ends := bytes.Cut(after, []byte(signatureEnds))
		if !begins || !ends {
			return nil, errors.New("it has no signature")
		}
		blocks = append(blocks, signedBlock{text, []byte(signatureBegins + string(signature) + signatureEnds)})
		rest = bytes.TrimLeft(after, "\n")
	}
	return blocks, nil
}

func (b signedBlock) signer() (string, error) {
	return teamlist.SignedFile(slices.Concat(b.text, b.signature)).VerifySignature()
}

// verifyAndDecode verifies a block's signature and then decodes the text. It decodes nothing unless "accepts" approves the signer
// (invariant 5).
func verifyAndDecode[T document](b signedBlock, accepts func(fingerprint string) bool) (signed Signed[T], err error) {
	if signed.SignerFingerprint, err = b.signer(); err != nil {
		return signed, err
	}
	if !accepts(signed.SignerFingerprint) {
		return signed, fmt.Errorf("its signer %s is not authorized to sign it", signed.SignerFingerprint)
	}
	signed.Digest = b.digest()
	return signed, decodeTOML(b.text, &signed.Value)
}

// allowedTOMLLine matches the only kinds of TOML line that fleet writes: a blank line, a table header, or an undotted key
// with a scalar or a list of strings.
var allowedTOMLLine = sync.OnceValue(func() *regexp.Regexp {
	const quoted = `"([^"\\]|\\.)*"`
	return regexp.MustCompile(`^(\[\[?[\w.]{1,64}\]\]?|(` + quoted + `|[\w-]+) = (` + quoted + `|[\w:.+-]+|\[(` + quoted + `(, )?)*\]))?\n$`)
})

// decodeTOML parses TOML. It rejects nested values first, because the decoder's memory use grows with the square of the
// nesting depth.
func decodeTOML[T document](text []byte, into *T) error {
	for line := range bytes.Lines(text) {
		if !allowedTOMLLine().Match(line) {
			return fmt.Errorf("it contains a line that fleet did not write: %.40q", line)
		}
	}
	_, err := toml.Decode(string(text), into)
	return err
}

func checkHeader(h Header, kind, id string) error {
	switch {
	case h.Kind != kind:
		return fmt.Errorf("it has the unexpected kind %q", h.Kind)
	case h.TeamID != id:
		return errors.New("it belongs to another team")
	case h.SequenceNumber < 1 || h.SequenceNumber > maxHeaderNumber:
		return fmt.Errorf("its number %d is out of range", h.SequenceNumber)
	}
	return nil
}

// readNormalizedFile reads one file and normalizes its line endings. It refuses a symbolic link, because anyone who can push to
// the repository could point one at a private file.
func readNormalizedFile(dir, name string, limit int) (teamlist.SignedFile, error) {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, errors.Unwrap(err) // the caller names the file
	}
	defer f.Close()

	content, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	if len(content) > limit {
		return nil, fmt.Errorf("it is larger than %d bytes", limit)
	}

	content = normalizeText(content)
	if bytes.HasPrefix(content, []byte("<<<<<<< ")) || bytes.Contains(content, []byte("\n<<<<<<< ")) {
		return nil, errors.New("it has an unresolved merge conflict")
	}

	return content, nil
}

// normalizeText restores a file's content to the form that was signed, undoing changes to its encoding, line endings and
// surrounding whitespace. It returns a copy, so that a heavily padded file does not stay in memory.
func normalizeText(content []byte) []byte {
	if slices.ContainsFunc(content, func(b byte) bool { return b == 0 || b == '\r' || b >= utf8.RuneSelf }) { // decoding is slow
		content = textfile.Decode(content)
	}
	return restoreSignatureHeader(slices.Concat(bytes.TrimSpace(content), []byte{'\n'}))
}

// readSignedBlocks reads the signed blocks of a file in the old format, from before member lists formed a chain.
func readSignedBlocks(dir, name string) ([]signedBlock, error) {
	content, err := readNormalizedFile(dir, name, maxFileBytes)
	if err != nil {
		return nil, err
	}
	return splitSignedBlocks(content)
}

// readSignedBlock reads a file that has one block.
func readSignedBlock(dir, name string) (signedBlock, error) {
	blocks, err := readSignedBlocks(dir, name)
	if err != nil {
		return signedBlock{}, err
	}
	if len(blocks) != 1 {
		return signedBlock{}, errors.New("it has more than one signature")
	}
	return blocks[0], nil
}

// listFileNames returns the names of the files in a subdirectory, without hidden files. A missing directory is empty.
func listFileNames(dir, sub string) ([]string, error) {
	d, err := os.OpenFile(filepath.Join(dir, sub), os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if os.IsNotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer d.Close()

	all, err := d.Readdirnames(maxFiles + 1)
	if err != nil && err != io.EOF {
		return nil, err
	}
	if len(all) > maxFiles {
		return nil, fmt.Errorf("it has more than %d files", maxFiles)
	}

	slices.Sort(all)
	return slices.DeleteFunc(all, func(name string) bool { return strings.HasPrefix(name, ".") }), nil
}

// ParseKey parses one line of a file of signers.
func ParseKey(line string) (Key, error) {
	keys, _, err := signerfile.Parse([]byte(line))
	if err != nil || len(keys) != 1 || strings.ContainsAny(line, "\r\n") {
		return Key{}, errors.New("a key is not an SSH public key")
	}
	return Key{Fingerprint: keys[0].Fingerprint, SignerLine: line, Limited: keys[0].Kind() != wire.SignerFull}, nil
}

// FormatKeyLine formats a user's key for the member list. It replaces the key's comment, which often names a workstation,
// with the user's name.
func FormatKeyLine(key wire.Signer, person string) string {
	key.Comment = person
	return strings.TrimSpace(string(signerfile.Format([]wire.Signer{key})))
}

// FlatListForMachines returns the member list in the flat form that machines receive when the team has no chain.
func FlatListForMachines(v *View) signerfile.TeamList {
	list := signerfile.TeamList{TeamID: v.MemberList.TeamID, Version: v.MemberList.SequenceNumber, ReaddedFingerprints: v.MemberList.ReturnedFingerprints}
	list.SyncAuthorizedKeys = v.Settings != nil && v.Settings.SyncAuthorizedKeys
	for _, f := range v.MemberList.FormerKeys {
		list.RemovedFingerprints = append(list.RemovedFingerprints, f.Fingerprint)
	}

	for _, person := range v.People {
		for _, key := range person.Keys {
			parsed, _, _ := signerfile.Parse([]byte(key.SignerLine)) // ParseKey has accepted it
			parsed[0].Comment = person.Name
			list.Signers = append(list.Signers, parsed[0])
		}
	}

	return list
}
