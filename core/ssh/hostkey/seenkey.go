package hostkey

import (
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
)

// SeenKey is the host key that a server presented, and what fleet knows about it.
type SeenKey struct {
	HostKeyID Server
	Key       ssh.PublicKey
	Evidence  []Evidence
	// KnownHostsFiles are the known_hosts files that were searched for evidence.
	KnownHostsFiles []string
	// Host is the server as user@host:port, for messages.
	Host string
	// Names are the names that a person can use for the server in --fingerprint HOP=SHA256:….
	Names []string
	// IsJumpHost is true for a jump host and false for the target.
	IsJumpHost bool
	// PinnedOnOtherRoute means that the route has no pin, and that the key is pinned for the same host on another route.
	PinnedOnOtherRoute bool
	// ReplacedPins has the pins that the key would replace.
	ReplacedPins []Pin
	// TrustArgs are the arguments that select this server in a `fleet trust` command.
	TrustArgs []string
}

// FingerprintFlag returns the --fingerprint argument that confirms the key.
func (k SeenKey) FingerprintFlag() string { return "--fingerprint " + k.FingerprintFlagValue() }

// FingerprintFlagValue returns the value of that flag.
func (k SeenKey) FingerprintFlagValue() string {
	f := ssh.FingerprintSHA256(UnwrapCertificate(k.Key))
	if k.IsJumpHost {
		f = k.Names[0] + "=" + f
	}
	return f
}

// DefaultPublicKeyPath returns the path at which sshd stores this type of public host key by default.
func DefaultPublicKeyPath(key ssh.PublicKey) string {
	kind := "*"
	switch t := UnwrapCertificate(key).Type(); {
	case t == ssh.KeyAlgoED25519:
		kind = "ed25519"
	case t == ssh.KeyAlgoRSA:
		kind = "rsa"
	case strings.HasPrefix(t, "ecdsa-"):
		kind = "ecdsa"
	}
	return "/etc/ssh/ssh_host_" + kind + "_key.pub"
}

// Fingerprint is a parsed --fingerprint argument.
type Fingerprint struct {
	Hop   string // the name of a jump host, or "" for the target
	Value string // SHA256:…
}

// ParseFingerprints parses arguments of the form [HOP=]SHA256:….
func ParseFingerprints(args []string) ([]Fingerprint, error) {
	var out []Fingerprint
	for _, a := range args {
		f := Fingerprint{Value: a}
		if i := strings.LastIndex(a, "=SHA256:"); i > 0 {
			f.Hop, f.Value = a[:i], a[i+1:]
		}
		if err := CheckFingerprint(f.Value); err != nil {
			return nil, err
		}
		out = append(out, f)
	}

	return out, nil
}

// IsFor reports whether the fingerprint is meant for the server that presented k.
func (f Fingerprint) IsFor(k SeenKey) bool {
	if f.Hop == "" {
		return !k.IsJumpHost
	}
	for _, n := range k.Names {
		if strings.EqualFold(n, f.Hop) {
			return true
		}
	}
	return false
}

// CompareFingerprints compares a key with the fingerprints that a person gave for its
// server. It returns true if one of them matches the key, and false if the person gave
// none for this server. If the person gave some but none matches, it returns an error.
func CompareFingerprints(given []Fingerprint, k SeenKey) (bool, error) {
	var expected []string
	for _, f := range given {
		if !f.IsFor(k) {
			continue
		}
		if HasFingerprint(f.Value, k.Key) {
			return true, nil
		}
		expected = append(expected, f.Value)
	}

	if len(expected) > 0 {
		return false, fault.New(fault.HostKey, "host_key_mismatch", "host key of %s does not match --fingerprint: expected %s got %s",
			k.HostKeyID, strings.Join(expected, " or "), Describe(k.Key)).
			WithHint("compare the fingerprints with the output of this command on the host:\nssh-keygen -lf %s", DefaultPublicKeyPath(k.Key))
	}

	return false, nil
}

// CheckHops returns an error if a fingerprint names a host that is not on the route. "hops" lists all names
// of each host on the route.
func CheckHops(given []Fingerprint, hops [][]string) error {
	for _, f := range given {
		known := f.Hop == ""
		var names []string
		for _, h := range hops {
			names = append(names, h[0])
			known = known || f.IsFor(SeenKey{Names: h})
		}
		if !known {
			return fault.Usagef("--fingerprint %s=%s: the connection does not go through %s, only through %s", f.Hop, f.Value, f.Hop, strings.Join(names, ", "))
		}
	}

	return nil
}
