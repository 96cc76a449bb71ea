package ssh

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// maxOfferedKeys is the maximum number of keys to offer in one login. Explicitly configured keys are offered first,
// because by default sshd disconnects after six failed attempts.
const maxOfferedKeys = 12

// sshAgentTimeout is how long to wait for the ssh-agent to list its keys. It is long enough to unlock a password
// manager, yet short enough that the login can still fall back to a key file.
const sshAgentTimeout = 15 * time.Second

// loginKeyLoader collects the SSH keys to offer when logging in to one destination.
type loginKeyLoader struct {
	config         *sshconfig.Config
	notef          func(string, ...any)
	pkcs11Provider string // see sshconfig.Chain.PKCS11Providers
	isJumpHost     bool   // the destination is a jump host
	agentWaiter    sshAgentWaiter

	connMu       sync.Mutex // protects sshAgentConn and closed; never held during a wait for the ssh-agent
	sshAgentConn net.Conn
	closed       bool

	mu                sync.Mutex // protects the fields below
	agentClient       agent.ExtendedAgent
	sessionBinding    []byte // an encoded sshlogin.Binding for the ssh-agent, or nil
	keyFileCache      map[string]cachedKeyFile
	encryptedKeyHints []string // how to load each key file that has a passphrase
	expiredCertHints  []string // see expiredCertHints
	skipReasons       []string // why each skipped key file was unusable
	agentErr          error
	readInterrupted   bool     // a signal ended the read of a file, so the login must not go on
	offeredKeyNames   []string // the path or fingerprint of each offered key
}

func (l *loginKeyLoader) close() {
	l.connMu.Lock()
	defer l.connMu.Unlock()
	l.closed = true
	if l.sshAgentConn != nil {
		l.sshAgentConn.Close()
	}
}

// signersInOfferOrder returns the keys in the order in which they are offered:
//
//   - the configured key files, each through the ssh-agent if the ssh-agent holds the key
//   - the ssh-agent's other keys, unless IdentitiesOnly is set
//   - ssh's default key files
//   - expired certificates
//
// As in ssh, a default key that the ssh-agent holds comes before the ssh-agent's other
// keys. Unusable files are skipped. The only error is fault.ErrReadInterrupted.
func (l *loginKeyLoader) signersInOfferOrder() ([]ssh.Signer, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.keyFileCache = map[string]cachedKeyFile{}
	defer clear(l.keyFileCache) // do not keep the key files in memory for the lifetime of the connection

	agentKeys, err := l.listAgentKeys()
	if err != nil {
		l.agentErr = err
		l.notef("cannot list the keys in the ssh-agent: %v", err)
	}

	var out []ssh.Signer
	seen, files := map[string]bool{}, map[string]string{}
	add := func(s ssh.Signer) {
		k := string(s.PublicKey().Marshal())
		if !seen[k] {
			seen[k] = true
			out = append(out, s)
		}
	}

	addFiles := func() {
		for _, f := range l.config.IdentityFiles {
			if s := l.signerForFile(f, agentKeys); s != nil {
				files[string(s.PublicKey().Marshal())] = f
				add(s)
			}
		}
	}

	if l.config.IdentityFileSet {
		addFiles()
	} else {
		for _, f := range l.config.IdentityFiles {
			if pub := l.readPublicKeyOrCert(f); pub != nil {
				if s := findSigner(agentKeys, pub); s != nil {
					add(s)
				}
			}
		}
	}

	if !l.config.IdentitiesOnly {
		for _, s := range agentKeys {
			add(s)
		}
	}

	if !l.config.IdentityFileSet {
		addFiles()
	}

	now := time.Now()
	out = moveExpiredCertsLast(out, now)[:min(len(out), maxOfferedKeys)]
	out = moveExpiredCertsLast(l.filterAllowed(l.mergeCertsIntoOffers(out, agentKeys)), now)
	for _, f := range l.config.IdentityFiles {
		if cert, ok := l.readPublicKeyOrCert(f).(*ssh.Certificate); ok && findSigner(out, cert) == nil {
			l.recordSkippedKey("the certificate %s has no usable private key: name the key with IdentityFile, or load it into ssh-agent", f)
		}
	}

	if l.readInterrupted {
		return nil, fault.ErrReadInterrupted
	}

	l.expiredCertHints = expiredCertHints(out, now)
	l.offeredKeyNames = nil
	for _, s := range out {
		name := files[string(s.PublicKey().Marshal())]
		if name == "" {
			name = hostkey.Describe(s.PublicKey())
		}
		l.offeredKeyNames = append(l.offeredKeyNames, name)
	}

	return out, nil
}

// filterAllowed removes the keys that the configuration does not allow.
func (l *loginKeyLoader) filterAllowed(keys []ssh.Signer) []ssh.Signer {
	var out []ssh.Signer
	for _, k := range keys {
		s, why := restrictSignerAlgorithms(k, l.config)
		if s == nil {
			l.notef("the key %s is not offered: %s", hostkey.Describe(k.PublicKey()), why)
			continue
		}
		out = append(out, s)
	}
	return out
}

func (l *loginKeyLoader) listAgentKeys() ([]ssh.Signer, error) {
	if l.config.IdentityAgent == "" {
		return nil, nil
	}

	conn, err := l.dialAgentOnce()
	if err != nil {
		return nil, err
	}
	if l.agentClient == nil {
		l.agentClient = agent.NewClient(conn)
	}

	if err := l.sendSessionBinding(conn); err != nil {
		return nil, err
	}

	var keys []ssh.Signer
	if timeout := l.agentWaiter.runNonSigningRequest(conn, func() { keys, err = l.agentClient.Signers() }); timeout != nil {
		return nil, timeout
	}
	for i, key := range keys {
		keys[i] = queuedAgentSigner{key.(ssh.AlgorithmSigner), &l.agentWaiter, conn} // all keys of an agent client have that type
	}
	return keys, err
}

// setSessionBinding names the session for which the ssh-agent is asked to sign. It must be called before signersInOfferOrder.
func (l *loginKeyLoader) setSessionBinding(binding []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sessionBinding = binding
}

// sendSessionBinding sends the binding to the ssh-agent. As in ssh, a refusal is no error, because many agents do not know
// the request.
func (l *loginKeyLoader) sendSessionBinding(conn net.Conn) error {
	if l.sessionBinding == nil {
		return nil
	}
	return l.agentWaiter.runNonSigningRequest(conn, func() { l.agentClient.Extension(sshlogin.BindExtension, l.sessionBinding) })
}

func (l *loginKeyLoader) dialAgentOnce() (_ net.Conn, err error) {
	l.connMu.Lock()
	defer l.connMu.Unlock()
	if l.closed {
		return nil, net.ErrClosed
	}
	if l.sshAgentConn == nil {
		l.sshAgentConn, err = net.DialTimeout("unix", l.config.IdentityAgent, sshAgentTimeout)
	}
	return l.sshAgentConn, err
}

// ListSSHAgentKeys lists an ssh-agent's keys. "client" must use the connection "conn". Afterwards, ListSSHAgentKeys sets the
// connection's deadline to signFor from now, to leave time for signing.
func ListSSHAgentKeys(conn net.Conn, client agent.Agent, signFor time.Duration) ([]ssh.Signer, error) {
	deadline := time.Now().Add(sshAgentTimeout)
	conn.SetDeadline(deadline)
	keys, err := client.Signers()
	if err != nil && !time.Now().Before(deadline) {
		conn.Close() // a late response must not pass for the response to the next request
		return nil, sshAgentTimeoutError(sshAgentTimeout)
	}
	conn.SetDeadline(time.Now().Add(signFor))
	return keys, err
}

// cachedKeyFile caches the result of reading a key file.
type cachedKeyFile struct {
	text    []byte
	readErr error
	public  ssh.PublicKey // set once the private key is parsed
}

// readKeyFile returns a key file's content. It caches the result, because the file may be a pipe that can be read
// only once. After a signal it reads no further file, because that file could block too.
func (l *loginKeyLoader) readKeyFile(path string) ([]byte, error) {
	if l.readInterrupted {
		return nil, fault.ErrReadInterrupted
	}
	f, ok := l.keyFileCache[path]
	if !ok {
		f.text, f.readErr = textfile.ReadDecoded(path, maxKeyFileBytes)
		l.keyFileCache[path] = f
		l.readInterrupted = errors.Is(f.readErr, fault.ErrReadInterrupted)
	}
	return f.text, f.readErr
}

// ParsePrivateKey is like ssh.ParsePrivateKey, but its error explains how to convert a PuTTY key, and it
// recognizes an encrypted PKCS #8 key.
func ParsePrivateKey(text []byte) (ssh.Signer, error) {
	if bytes.HasPrefix(text, []byte("PuTTY-User-Key-File")) {
		return nil, errors.New("the key is in PuTTY's format; convert it with puttygen FILE -O private-openssh -o NEW")
	}
	if block, _ := pem.Decode(text); block != nil && block.Type == "ENCRYPTED PRIVATE KEY" { // PKCS #8
		return nil, &ssh.PassphraseMissingError{}
	}
	return ssh.ParsePrivateKey(text)
}

// maxKeyFileBytes is the maximum size of a key or certificate file, in bytes.
const maxKeyFileBytes = 1 << 20

// signerForFile returns the signer for an identity file, or nil. It prefers the ssh-agent's copy of the key to the
// file itself. A file that contains only a public key works if the ssh-agent holds the private key.
func (l *loginKeyLoader) signerForFile(path string, agentKeys []ssh.Signer) ssh.Signer {
	pub := l.readPublicKeyOrCert(path)
	if pub != nil {
		if s := findSigner(agentKeys, pub); s != nil {
			return s
		}
	}

	b, err := l.readKeyFile(path)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) || l.config.IdentityFileSet {
			l.recordSkippedKey("cannot read the key %s: %v", path, err)
		}
		return nil
	}

	if pub != nil && parsePublicKeyLine(b) != nil {
		if CertificateOf(pub) == nil { // a certificate's key can be in another file
			l.recordSkippedKey("%s is a public key, and the ssh-agent does not hold its private key", path)
		}
		return nil
	}

	st, err := os.Stat(path)
	if err != nil {
		l.recordSkippedKey("cannot read the mode of the key %s: %v", path, err)
		return nil
	}

	// Like OpenSSH, check permissions only on files that this account owns. This allows a secret mounted into
	// a container, which typically has another owner and is group-readable.
	sys, ok := st.Sys().(*syscall.Stat_t)
	mayBeOurs := !ok || int(sys.Uid) == os.Getuid()
	if mayBeOurs && st.Mode().Perm()&0o077 != 0 {
		l.recordSkippedKey("the key %s is not used because other accounts can access it (mode %04o)", path, st.Mode().Perm())
		return nil
	}

	s, err := ParsePrivateKey(b)
	foreign := ParseUnsupportedKey(b)
	var needs *ssh.PassphraseMissingError
	switch {
	case err == nil:
		l.keyFileCache[path] = cachedKeyFile{text: b, public: s.PublicKey()}
		return s
	case errors.As(err, &needs):
		if needs.PublicKey != nil {
			if s := findSigner(agentKeys, needs.PublicKey); s != nil {
				return s
			}
		}
		hint := fmt.Sprintf("%s is encrypted: load this key into ssh-agent first (%s)", path, SSHAddHint(runtime.GOOS, path))
		if l.config.IdentitiesOnly && pub == nil && needs.PublicKey == nil {
			hint += "\n" + CreatePubFileHint(path)
		}
		l.encryptedKeyHints = append(l.encryptedKeyHints, hint)
	case isSecurityKeyFile(b):
		l.recordSkippedKey("%s is a security key: load it into ssh-agent first (%s)", path, SSHAddHint(runtime.GOOS, path))
	case foreign != nil:
		if s := findSigner(agentKeys, foreign); s != nil {
			return s
		}
		l.recordSkippedKey("%s has the key type %.64q, which fleet can use only through ssh-agent: load it first (%s)",
			path, foreign.Type(), SSHAddHint(runtime.GOOS, strings.TrimSuffix(path, ".pub")))
	default:
		l.recordSkippedKey("cannot use the key %s: %v", path, err)
	}

	return nil
}

// isSecurityKeyFile reports whether a private key file refers to a FIDO device.
func isSecurityKeyFile(text []byte) bool {
	block, _ := pem.Decode(text)
	hasType := func(name string) bool { return bytes.Contains(block.Bytes, []byte(name)) }
	return block != nil && (hasType(ssh.KeyAlgoSKED25519) || hasType(ssh.KeyAlgoSKECDSA256))
}

// recordSkippedKey records why a key file cannot be used. The reason is shown under -v, and as a
// hint if the login fails.
func (l *loginKeyLoader) recordSkippedKey(format string, args ...any) {
	l.skipReasons = append(l.skipReasons, fmt.Sprintf(format, args...))
	l.notef(format, args...)
}

// readPublicKeyOrCert reads a public key or certificate from the file or from FILE.pub.
func (l *loginKeyLoader) readPublicKeyOrCert(path string) ssh.PublicKey {
	for _, name := range []string{path, path + ".pub"} {
		if b, err := l.readKeyFile(name); err == nil {
			if pub := parsePublicKeyLine(b); pub != nil {
				return pub
			}
		}
	}
	return nil
}

func parsePublicKeyLine(b []byte) ssh.PublicKey {
	pub, _, _, _, err := ssh.ParseAuthorizedKey(b)
	if err != nil {
		return nil
	}
	return pub
}

func findSigner(keys []ssh.Signer, pub ssh.PublicKey) ssh.Signer {
	if i := indexOfKey(keys, pub); i >= 0 {
		return keys[i]
	}
	return nil
}

// CreatePubFileHint tells how to create FILE.pub for a key file whose public key is encrypted too.
func CreatePubFileHint(file string) string {
	return fmt.Sprintf("fleet needs the public key to find it there: ssh-keygen -y -f %s >%s",
		hostshell.CommandLine([]string{file}), hostshell.CommandLine([]string{file + ".pub"}))
}

// SSHAddHint tells how to load key files into the ssh-agent on a system. A Mac's ssh-agent is empty after each boot, even
// if the keychain has the passphrases.
func SSHAddHint(goos string, files ...string) string {
	add := "ssh-add " + hostshell.CommandLine(files)
	if goos == "darwin" {
		return "ssh-add --apple-load-keychain, or " + add
	}
	return add
}

// certAndPKCS11Hints returns the hints that apply to any refused login: expired certificates, and a token that fleet cannot use.
func (l *loginKeyLoader) certAndPKCS11Hints() []string {
	l.mu.Lock()
	defer l.mu.Unlock()

	lines := slices.Clone(l.expiredCertHints)
	if l.pkcs11Provider != "" {
		lines = append(lines, "fleet does not use PKCS11Provider, so load the token into ssh-agent: ssh-add -s "+hostshell.CommandLine([]string{l.pkcs11Provider}))
		if l.config.IdentitiesOnly {
			lines = append(lines, "with IdentitiesOnly, also save the token's line from ssh-add -L to a file, and name that file in IdentityFile")
		}
	}
	return lines
}

// refusalHint suggests how to fix a refused login. The parameter keyRefused is true if the server accepts public
// keys, but refused all that were offered.
func (l *loginKeyLoader) refusalHint(keyRefused bool) string {
	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case len(l.config.MissingIdentities) > 0:
		return fmt.Sprintf("key file %s does not exist: restore it, or specify another key with IdentityFile in ~/.ssh/config", l.config.MissingIdentities[0])
	case len(l.encryptedKeyHints) > 0:
		return l.encryptedKeyHints[0]
	case len(l.offeredKeyNames) == 0 && l.agentErr != nil:
		return "no SSH key is available, and fleet cannot connect to the ssh-agent: " + l.agentErr.Error()
	case len(l.skipReasons) > 0:
		return strings.Join(l.skipReasons, "\n")
	case len(l.offeredKeyNames) == 0:
		return "no SSH key is available: set IdentityFile in ~/.ssh/config, load a key into ssh-agent, or create one with ssh-keygen and add its public key to the account's authorized_keys on the host"
	case keyRefused && len(l.offeredKeyNames) == 1:
		return fmt.Sprintf("the host refused %s: add its .pub file to authorized_keys on the host, or specify another key with IdentityFile in ~/.ssh/config",
			l.offeredKeyNames[0])
	case keyRefused:
		return fmt.Sprintf("the host refused these keys: add the .pub file of one of them to authorized_keys on the host, or specify another key with IdentityFile in ~/.ssh/config\n%s",
			strings.Join(l.offeredKeyNames, "\n"))
	}

	return ""
}
