// Package signerfile reads and writes lists of signers with their rights (R37).
//
// The format is that of authorized_keys. The options command=, script=, expiry-time= and orders-only narrow a key.
//
// A program that knows no limits ignores options, and would give such a key all rights. Format therefore begins the
// line of a narrowed key with one more word, which makes the line invalid for such a program. A list can then go to an
// agent of any version: the agent applies the limits or refuses the list.
//
// The rights to bring files and to publish a release are written as scripts with a digest that no script has. A program
// that knows limits but not these rights therefore grants nothing for them and keeps them in the line. A new option would
// make it refuse a team's whole member list, with the removals in it.
//
// A key for certain machines, for fetching or for viewing has all its rights packed into the name of one such script. A
// program that cannot read all of that name takes it for a key that may run nothing.
//
// The package must know nothing about orders, or about where a machine keeps its lists.
package signerfile

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// MaxSize is the maximum size of a list, in bytes.
const MaxSize = 1 << 20

// NarrowedKeyPrefix begins the line of a narrowed key. The key's fingerprint follows it without a space, so that a shell script
// can find the line.
const NarrowedKeyPrefix = "narrowed:"

// Parse reads a list. A key can occur several times. Each warning names an option that narrows a key for sshd, but not
// for a machine's agent.
func Parse(text []byte) (keys []wire.Signer, warnings []string, err error) { return parse(text, false) }

// parse also refuses what is probably a mistake, if "strict" is set. A stored list must open in spite of that.
func parse(text []byte, strict bool) (keys []wire.Signer, warnings []string, err error) {
	if len(text) > MaxSize {
		return nil, nil, fmt.Errorf("the list of signers is too large (limit %d bytes)", MaxSize)
	}

	for n, line := range bytes.Split(textfile.Decode(text), []byte("\n")) {
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		if bytes.HasPrefix(line, []byte("---- BEGIN SSH2 PUBLIC KEY")) {
			return nil, nil, fmt.Errorf("line %d is not a public key in OpenSSH's format; convert the file with ssh-keygen -i -f FILE", n+1)
		}
		if bytes.HasPrefix(line, []byte(NarrowedKeyPrefix)) {
			_, line, _ = bytes.Cut(line, []byte(" "))
		}

		key, comment, options, _, err := ssh.ParseAuthorizedKey(line)
		if err != nil {
			if name := unknownKeyType(line); name != "" {
				return nil, nil, fmt.Errorf("line %d: the key type %.64q is not supported; use an Ed25519, ECDSA or RSA key", n+1, name)
			}
			return nil, nil, fmt.Errorf("line %d is not a public key", n+1)
		}
		if strict && CountPublicKeys(comment) > 0 {
			return nil, nil, fmt.Errorf("line %d has more than one key; put each key on a line of its own", n+1)
		}

		if name := firstUnknownOption(options); strict && name != "" {
			return nil, nil, fmt.Errorf("line %d: unknown sshd option %.64q; correct or remove it, because the key would otherwise get full access", n+1, name)
		}

		signer := FullAccessSigner(key)
		signer.Comment = comment
		ignored, err := applyOptions(&signer, options)
		if err != nil {
			return nil, nil, fmt.Errorf("line %d: %w", n+1, err)
		}
		if len(ignored) > 0 {
			warnings = append(warnings,
				fmt.Sprintf("line %d: machines ignore %s and accept the key without that restriction", n+1, strings.Join(ignored, ", ")))
		}

		keys = append(keys, signer)
	}

	return keys, warnings, nil
}

// ParseStrict is Parse for a list that a person wrote. It returns each key once. It refuses a list that gives one key
// different rights, has two keys on one line, or has an option that neither sshd nor fleet knows.
func ParseStrict(text []byte) (keys []wire.Signer, warnings []string, err error) {
	all, warnings, err := parse(text, true)
	if err != nil {
		return nil, nil, err
	}

	for _, s := range all {
		switch first, found := Find(keys, s.Fingerprint); {
		case !found:
			keys = append(keys, s)
		case !first.SameRights(s):
			return nil, nil, fmt.Errorf("the key %s is listed twice with different permissions; use a single line with one command= per command", s.Fingerprint)
		}
	}

	return keys, warnings, nil
}

// CountPublicKeys returns how many words of a text are the data of a public key.
func CountPublicKeys(text string) (n int) {
	for word := range strings.FieldsSeq(text) {
		data, err := base64.StdEncoding.DecodeString(word)
		if err == nil {
			_, err = ssh.ParsePublicKey(data)
		}
		if err == nil {
			n++
		}
	}
	return n
}

// FullAccessSigner returns a signer with all rights.
func FullAccessSigner(key ssh.PublicKey) wire.Signer {
	return wire.Signer{Fingerprint: ssh.FingerprintSHA256(key), PublicKey: strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))}
}

// Find returns the first signer with this fingerprint.
func Find(keys []wire.Signer, fingerprint string) (wire.Signer, bool) {
	i := slices.IndexFunc(keys, func(s wire.Signer) bool { return s.Fingerprint == fingerprint })
	if i < 0 {
		return wire.Signer{}, false
	}
	return keys[i], true
}

// Format returns a list that Parse reads.
func Format(keys []wire.Signer) []byte {
	var b bytes.Buffer
	for _, s := range keys {
		if s.Kind() != wire.SignerFull {
			fmt.Fprintf(&b, "%s%s %s ", NarrowedKeyPrefix, s.Fingerprint, formatOptions(s.Limits))
		}
		b.WriteString(lineWithoutLimits(s))
	}
	return b.Bytes()
}

// FormatWithoutLimits returns the keys without their rights, in a form that agents of all versions read.
func FormatWithoutLimits(keys []wire.Signer) []byte {
	var b bytes.Buffer
	for _, s := range keys {
		b.WriteString(lineWithoutLimits(s))
	}
	return b.Bytes()
}

func lineWithoutLimits(s wire.Signer) string {
	comment := strings.NewReplacer("\n", " ", "\r", " ").Replace(s.Comment)
	return strings.TrimSpace(s.PublicKey+" "+comment) + "\n"
}

// OfKind returns the signers of one kind.
func OfKind(keys []wire.Signer, kind wire.SignerKind) []wire.Signer {
	return slices.DeleteFunc(slices.Clone(keys), func(s wire.Signer) bool { return s.Kind() != kind })
}

// ParsePublicKeys returns the keys of the signers.
func ParsePublicKeys(signers []wire.Signer) ([]ssh.PublicKey, error) {
	var keys []ssh.PublicKey
	for _, s := range signers {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(s.PublicKey))
		if err != nil {
			return nil, fmt.Errorf("cannot read the key %s: %w", s.Fingerprint, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// DescribeFingerprints lists the fingerprints of the signers, and the kinds of the narrowed ones.
func DescribeFingerprints(keys []wire.Signer) string {
	names := make([]string, len(keys))
	for i, s := range keys {
		names[i] = s.Fingerprint
		if s.Kind() != wire.SignerFull {
			names[i] += " (" + string(s.Kind()) + ")"
		}
	}
	return strings.Join(names, ", ")
}

// unknownKeyType returns the type of the key in a line if fleet does not implement it, or else "".
func unknownKeyType(line []byte) string {
	words := strings.Fields(string(line))
	for i := 1; i < len(words); i++ {
		blob, _ := base64.StdEncoding.DecodeString(words[i])
		if !bytes.HasPrefix(blob, ssh.Marshal(struct{ Type string }{words[i-1]})) {
			continue
		}
		if _, err := ssh.ParsePublicKey(blob); err != nil && strings.Contains(err.Error(), "unknown key algorithm") {
			return words[i-1]
		}
	}
	return ""
}
