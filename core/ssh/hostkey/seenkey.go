package hostkey

import (
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
)

// SeenKey is the host key that a server presented, and what fleet knows about it.
type SeenKey struct {
	HostKeyID          ServerID
	Key                ssh.PublicKey
	KnownHostsEvidence []Evidence
	// KnownHostsFiles are the known_hosts files that were searched for evidence.
	KnownHostsFiles []string
	// DisplayAddress is the server as user@host:port, for messages.
	DisplayAddress string
	// HopNames are the names that a person can use for the server in --fingerprint HOP=SHA256:….
	HopNames []string
	// IsJumpHost is true for a jump host and false for the target.
	IsJumpHost bool
	// PinnedOnOtherRoute means that the route has no pin, and that the key is pinned for the same host on another route.
	PinnedOnOtherRoute bool
	// PinsToReplace has the pins that the key would replace.
	PinsToReplace []Pin
	// TrustCommandArgs are the arguments that select this server in a `fleet trust` command.
	TrustCommandArgs []string
}

// FingerprintFlag returns the --fingerprint argument that confirms the key.
func (k SeenKey) FingerprintFlag() string { return "--fingerprint " + k.FingerprintFlagValue() }

// FingerprintFlagValue returns the value of that flag.
func (k SeenKey) FingerprintFlagValue() string {
	f := ssh.FingerprintSHA256(UnwrapCertificate(k.Key))
	if k.IsJumpHost {
		f = k.HopNames[0] + "=" + f
	}
	return f
}

// DefaultSSHDKeyPath returns the path at which sshd stores this type of public host key by default.
func DefaultSSHDKeyPath(key ssh.PublicKey) string {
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

// FingerprintArg is a parsed --fingerprint argument.
type FingerprintArg struct {
	JumpHostName string // the name of a jump host, or "" for the target
	Value        string // SHA256:…
}

// ParseFingerprints parses arguments of the form [HOP=]SHA256:….
func ParseFingerprints(args []string) ([]FingerprintArg, error) {
	var out []FingerprintArg
	for _, a := range args {
		f := FingerprintArg{Value: a}
		if i := strings.LastIndex(a, "=SHA256:"); i > 0 {
			f.JumpHostName, f.Value = a[:i], a[i+1:]
		}
		if err := CheckFingerprintSyntax(f.Value); err != nil {
			return nil, err
		}
		out = append(out, f)
	}

	return out, nil
}

// IsFor reports whether the fingerprint is meant for the server that presented k.
func (f FingerprintArg) IsFor(k SeenKey) bool {
	if f.JumpHostName == "" {
		return !k.IsJumpHost
	}
	for _, n := range k.HopNames {
		if strings.EqualFold(n, f.JumpHostName) {
			return true
		}
	}
	return false
}

// CompareFingerprints compares a key with the fingerprints that a person gave for its
// server. It returns true if one of them matches the key, and false if the person gave
// none for this server. If the person gave some but none matches, it returns an error.
func CompareFingerprints(given []FingerprintArg, k SeenKey) (bool, error) {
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
			WithHint("compare the fingerprints with the output of this command on the host:\nssh-keygen -lf %s", DefaultSSHDKeyPath(k.Key))
	}

	return false, nil
}

// CheckFingerprintHops returns an error if a fingerprint names a host that is not on the route. "hops" lists all names
// of each host on the route.
func CheckFingerprintHops(given []FingerprintArg, hops [][]string) error {
	for _, f := range given {
		known := f.JumpHostName == ""
		var names []string
		for _, h := range hops {
			names = append(names, h[0])
			known = known || f.IsFor(SeenKey{HopNames: h})
		}
		if !known {
			return fault.Usagef("--fingerprint %s=%s: the connection does not go through %s, only through %s", f.JumpHostName, f.Value, f.JumpHostName, strings.Join(names, ", "))
		}
	}

	return nil
}
