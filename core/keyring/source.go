package keyring

import (
	"bytes"
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/localstate"
)

// Source is a flag or variable that names a key. It reads a file only once, so the file can be a pipe. It is safe for
// concurrent use.
type Source struct {
	settingName  string                 // the flag or the variable, for messages
	path         string                 // empty unless the value is a path
	readKeyBytes func() ([]byte, error) // nil unless the value is a path or a key
	fingerprints []string               // used only if "read" is nil
}

// NewSource takes a path, a fingerprint or "". With "", it stands for a key among "invited", or else for the login key.
func NewSource(setting, value string, invited ...string) *Source {
	if value == "" {
		return &Source{settingName: setting, fingerprints: invited}
	}
	if fingerprint := strings.TrimSuffix(value, "="); wire.IsFingerprint(fingerprint) {
		return &Source{settingName: setting, fingerprints: []string{fingerprint}}
	}
	read := func() ([]byte, error) { return textfile.ReadDecoded(value, MaxFile) }
	return &Source{settingName: setting, path: value, readKeyBytes: sync.OnceValues(read)}
}

// NewContentSource returns the source for a variable that contains the private key itself.
func NewContentSource(variable string, content func() ([]byte, error)) *Source {
	return &Source{settingName: variable, readKeyBytes: content}
}

// ReusablePath returns the absolute path at which a later command finds the key, or "" if there is none.
func (s *Source) ReusablePath() string {
	path, err := filepath.Abs(s.path)
	if err != nil || strings.HasPrefix(path, "/dev/fd/") || path == "/dev/stdin" {
		return ""
	}
	if st, err := os.Stat(s.path); err != nil || !st.Mode().IsRegular() {
		return ""
	}
	return path
}

// DescribeOrigin says where the key comes from.
func (s *Source) DescribeOrigin() string {
	switch {
	case s.path != "":
		return s.settingName + " (" + s.path + ")"
	case s.readKeyBytes != nil:
		return "the content of " + s.settingName
	}
	return "the ssh-agent or one of ssh's default key files"
}

// Open returns the named key. Without a name, that is the key of the last login to "known", which can be nil, or else the
// only key. done() closes the connections to ssh-agents.
func (s *Source) Open(c *command.Call, known *localstate.Plane) (key ssh.Signer, done func(), err error) {
	if s.readKeyBytes != nil {
		if key, err := s.fileOrAgentSigner(nil); err == nil { // a key without a passphrase needs no ssh-agent
			return key, func() {}, nil
		}
	}

	keys := openKeyring(c)
	key, err = s.openIn(keys, known)
	if err = cmp.Or(c.Context().Err(), err); err != nil {
		keys.close()
		return nil, nil, err
	}

	return key, keys.close, nil
}

func (s *Source) openIn(keys *keyring, known *localstate.Plane) (ssh.Signer, error) {
	switch {
	case s.readKeyBytes != nil:
		return keys.signerFor(s)
	case len(s.fingerprints) > 0:
		return keys.findKeyByFingerprints(s.settingName, s.fingerprints, known)
	}
	return keys.chooseDefault(s.settingName, known)
}

func (s *Source) specifiesKey() bool { return s.readKeyBytes != nil || len(s.fingerprints) > 0 }

// Fingerprint returns the fingerprint of the named key, or "" if that is unknown. It asks no ssh-agent.
func (s *Source) Fingerprint() string {
	if len(s.fingerprints) == 1 {
		return s.fingerprints[0]
	}
	if s.readKeyBytes == nil {
		return ""
	}

	text, _ := s.readKeyBytes() // Open reports the error
	public := publicKeyIn(text)
	if public == nil && s.ReusablePath() != "" && secret.ContainsKeyOrToken(string(text)) { // PEM and PKCS #8 encrypt the public key too
		text, _ = textfile.ReadDecoded(s.path+".pub", MaxFile)
		public = publicKeyIn(text)
	}

	if public == nil {
		return ""
	}

	return ssh.FingerprintSHA256(public)
}

// fileOrAgentSigner parses the private key. For a public key, an encrypted key or a security key, it returns the key in the
// ssh-agent.
func (s *Source) fileOrAgentSigner(agentKeys []candidate) (ssh.Signer, error) {
	text, err := s.readKeyBytes()
	if err != nil {
		return nil, fmt.Errorf("cannot read the key: %w", err)
	}

	key, err := fleetssh.ParsePrivateKey(text)
	if err == nil {
		return key, nil
	}

	if key := findByFingerprint(agentKeys, s.Fingerprint()); key != nil {
		return key, nil
	}
	if s.path == "" { // the parser's error can quote the content
		return nil, fault.Usagef("%s does not contain a complete, unencrypted private key", s.settingName).
			WithHint("preserve the key file's line breaks, or encode the file with base64")
	}

	if foreign := fleetssh.ParseUnsupportedKey(text); foreign != nil { // planes and machines could not verify its signatures
		return nil, fmt.Errorf("cannot sign with %s: the key type %.64q is not supported; use an Ed25519, ECDSA or RSA key", s.path, foreign.Type())
	}

	load := "load this key into ssh-agent first: " + fleetssh.SSHAddHint(runtime.GOOS, s.path)
	switch public := publicKeyIn(text); {
	case errors.As(err, new(*ssh.PassphraseMissingError)):
		if s.Fingerprint() == "" {
			load += "\n" + fleetssh.CreatePubFileHint(s.path)
		}
		return nil, fault.New(fault.Failure, "key_encrypted", "%s is encrypted", s.path).WithHint("%s", load)
	case public != nil && !secret.ContainsKeyOrToken(string(text)):
		return nil, fault.New(fault.Failure, "key_not_in_agent", "the private key for %s is not in the ssh-agent", s.path)
	case public != nil && strings.HasPrefix(public.Type(), "sk-"):
		return nil, fault.New(fault.Failure, "key_not_in_agent", "the security key %s is not in the ssh-agent", s.path).WithHint("%s", load)
	}

	return nil, fmt.Errorf("cannot read the key: %s: %w", s.path, err)
}

// publicKeyIn returns the public key of a file with a public key, a certificate or a private key, or nil.
func publicKeyIn(text []byte) ssh.PublicKey {
	if public, _, _, _, err := ssh.ParseAuthorizedKey(text); err == nil {
		return withoutCertificate(public)
	}
	if key, err := ssh.ParsePrivateKey(text); err == nil {
		return key.PublicKey()
	}

	block, _ := pem.Decode(text)
	if block == nil {
		return nil
	}

	var header struct { // see PROTOCOL.key of OpenSSH; this part is never encrypted
		Cipher, KDF, KDFOptions string
		Keys                    uint32
		Public                  []byte
		Private                 []byte `ssh:"rest"`
	}

	body, isOpenSSH := bytes.CutPrefix(block.Bytes, []byte("openssh-key-v1\x00"))
	if !isOpenSSH || ssh.Unmarshal(body, &header) != nil {
		return nil
	}

	public, _ := ssh.ParsePublicKey(header.Public) // nil if it is malformed
	return withoutCertificate(public)
}

// AddTriedKeyToError adds the key that was tried to a server's refusal. It returns other errors unchanged.
func AddTriedKeyToError(err error, tried ssh.PublicKey, invited []string) error {
	if !slices.Contains([]string{wire.CodeUnauthorized, "depot_refused", "invitation_ended"}, fault.CodeOf(err)) {
		return err
	}
	fingerprint := ssh.FingerprintSHA256(tried)
	named := fault.Of(fmt.Errorf("%w (fleet tried the key %s)", err, fingerprint))
	if len(invited) > 0 && !slices.Contains(invited, fingerprint) {
		return named.WithHint("the invitation is for the key %s", strings.Join(invited, " or "))
	}
	return named
}
