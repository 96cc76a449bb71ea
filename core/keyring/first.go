package keyring

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/localstate"
)

// KeyOption describes a key that could become a team's first key.
type KeyOption struct {
	Fingerprint string
	File        string    // "" if the key is only in an ssh-agent
	CertExpiry  time.Time // of its certificate; zero if it has none that expires
}

// FlagValue returns a value for --key that selects the key.
func (o KeyOption) FlagValue() string {
	if o.File != "" {
		return o.File
	}
	return o.Fingerprint
}

func (o KeyOption) String() string {
	if o.File != "" {
		return o.Fingerprint + " (" + o.File + ")"
	}
	return o.Fingerprint + " (ssh-agent)"
}

// FirstKeyChooser finds the keys for a first login, after an SSH login to the plane's host. The caller must close it.
type FirstKeyChooser struct {
	keys            *keyring
	hostConfig      *sshconfig.Config
	hostAcceptedKey ssh.PublicKey
}

// NewChooser takes the host's configuration, and the key or certificate that it accepted, which can be nil.
func NewChooser(c *command.Call, host *sshconfig.Config, accepted ssh.PublicKey) *FirstKeyChooser {
	return &FirstKeyChooser{keys: openKeyring(c), hostConfig: host, hostAcceptedKey: accepted}
}

// Close closes the connections to ssh-agents.
func (c *FirstKeyChooser) Close() { c.keys.close() }

// HostAcceptedFingerprint returns the fingerprint of the key that the host accepted, or "".
func (c *FirstKeyChooser) HostAcceptedFingerprint() string {
	if c.hostAcceptedKey == nil {
		return ""
	}
	if cert := fleetssh.CertificateOf(c.hostAcceptedKey); cert != nil {
		return ssh.FingerprintSHA256(cert.Key)
	}
	return ssh.FingerprintSHA256(c.hostAcceptedKey)
}

// Resolve returns the key that Source.Open would return. Call it before UsableKeys, which widens the search.
func (c *FirstKeyChooser) Resolve(source *Source, known *localstate.Plane) (KeyOption, error) {
	key, err := source.openIn(c.keys, known)
	if err != nil {
		return KeyOption{}, err
	}
	return c.optionFor(key, source.path), nil
}

// UsableKeys returns every key that later commands could sign with, starting with the accepted one. It omits an ssh-agent that
// is configured only for the host, because those commands do not look there.
func (c *FirstKeyChooser) UsableKeys() (options []KeyOption, _ error) {
	c.keys.addFromSSHConfig()
	if c.hostConfig.IdentityFileSet {
		c.keys.keyFiles = append(c.keys.keyFiles, regularFiles(c.hostConfig.IdentityFiles)...)
	}

	all, err := c.keys.usableKeys()
	for _, key := range all {
		option := c.optionFor(key.signer, "")
		if option.Fingerprint == c.HostAcceptedFingerprint() {
			options = slices.Insert(options, 0, option)
		} else {
			options = append(options, option)
		}
	}
	return options, err
}

// optionFor looks for a key's certificates, and for its file unless that is given.
func (c *FirstKeyChooser) optionFor(key ssh.Signer, file string) KeyOption {
	o := KeyOption{Fingerprint: ssh.FingerprintSHA256(key.PublicKey()), File: file}
	for _, path := range regularFiles(c.keys.keyFiles) {
		if source := NewSource("", path); o.File == "" && source.Fingerprint() == o.Fingerprint && certificateIn(path) == nil {
			o.File = path
		}
	}

	o.CertExpiry = c.keys.certExpiries[o.Fingerprint]
	if o.CertExpiry.IsZero() && o.Fingerprint == c.HostAcceptedFingerprint() {
		o.CertExpiry = fleetssh.CertificateExpiry(c.hostAcceptedKey)
	}

	beside := strings.TrimSuffix(o.File, ".pub") + "-cert.pub"
	for _, path := range regularFiles(slices.Concat([]string{beside}, c.hostConfig.CertificateFiles, c.hostConfig.IdentityFiles)) {
		if cert := certificateIn(path); o.CertExpiry.IsZero() && cert != nil && ssh.FingerprintSHA256(cert.Key) == o.Fingerprint {
			o.CertExpiry = fleetssh.CertificateExpiry(cert)
		}
	}
	return o
}

// regularFiles returns absolute paths. It omits missing files, and pipes, which can be read only once.
func regularFiles(paths []string) (files []string) {
	for _, path := range paths {
		if file := NewSource("", path).ReusablePath(); file != "" {
			files = append(files, file)
		}
	}
	return files
}

// certificateIn returns the certificate in a file, or nil.
func certificateIn(path string) *ssh.Certificate {
	text, _ := textfile.ReadDecoded(path, MaxFile)
	public, _, _, _, _ := ssh.ParseAuthorizedKey(text)
	cert, _ := public.(*ssh.Certificate)
	return cert
}
