package ssh

import (
	"cmp"
	"crypto/rsa"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// setAlgorithms sets the key exchanges, ciphers and MACs that an SSH client offers. A configured list is used
// in its own order, including weak algorithms; only unsupported ones are dropped. Without a configured list,
// the client offers all strong algorithms, because some servers allow only large Diffie-Hellman groups and
// others only elliptic curves.
func setAlgorithms(conf *ssh.ClientConfig, c *sshconfig.Config) error {
	good, weak := ssh.SupportedAlgorithms(), ssh.InsecureAlgorithms()
	for _, l := range []struct {
		keyword     string
		asked       []string
		good, extra []string
		to          *[]string
	}{
		// curve25519-sha256@libssh.org is the older name of curve25519-sha256.
		{"KexAlgorithms", c.KexAlgorithms, sortKexByPreference(good.KeyExchanges),
			append(weak.KeyExchanges, "curve25519-sha256@libssh.org"), &conf.KeyExchanges},
		{"Ciphers", c.Ciphers, good.Ciphers, weak.Ciphers, &conf.Ciphers},
		{"MACs", c.MACs, good.MACs, weak.MACs, &conf.MACs},
	} {
		if *l.to = l.good; l.asked == nil {
			continue
		}
		var err error
		if *l.to, err = filterSupported(c, l.keyword, l.asked, slices.Concat(l.good, l.extra)); err != nil {
			return err
		}
	}

	conf.RekeyThreshold = c.RekeyLimit
	return nil
}

// sortKexByPreference puts ML-KEM and then Curve25519 before the slower NIST curves, as OpenSSH does.
func sortKexByPreference(exchanges []string) []string {
	first := []string{ssh.KeyExchangeMLKEM768X25519, ssh.KeyExchangeCurve25519}
	rank := func(name string) uint { return uint(slices.Index(first, name)) } // -1 becomes the last rank
	slices.SortStableFunc(exchanges, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	return exchanges
}

// filterSupported returns the configured algorithms that fleet supports, or an error if there are none.
func filterSupported(c *sshconfig.Config, keyword string, asked, supported []string) ([]string, error) {
	var out []string
	for _, a := range asked {
		if slices.Contains(supported, a) {
			out = append(out, a)
		}
	}

	if len(out) == 0 {
		hint := "fleet supports " + strings.Join(supported, ",")
		if keyword == "KexAlgorithms" {
			hint += "\n" + defaultKexHint
		}
		return nil, fault.New(fault.Unreachable, "algorithms",
			"cannot connect to %s: %s is %s, and fleet supports none of these", c, keyword, strings.Join(asked, ",")).
			WithHint("%s", hint)
	}

	return out, nil
}

// defaultKexHint does not name ML-KEM in the option, because an ssh before 9.9 refuses a configuration with that name.
const defaultKexHint = "to offer the default key exchanges, which include ML-KEM, set KexAlgorithms +curve25519-sha256 for this host, above your own list"

// noCommonKexError explains a handshake that has failed with this text, which ends with the server's key exchanges.
func noCommonKexError(c *sshconfig.Config, text string) error {
	err := unreachableError(c, errors.New(text))
	_, offered, _ := strings.Cut(text, "peer offered")
	if strings.Contains(offered, ssh.KeyExchangeMLKEM768X25519) {
		return fault.Of(err).WithHint("%s", defaultKexHint)
	}
	return err
}

// checkPubkeyAuthAllowed returns an error if the configuration forbids public key
// authentication, which is the only method that fleet supports.
func checkPubkeyAuthAllowed(c *sshconfig.Config) error {
	why := ""
	switch {
	case c.NoPubkeyAuthentication:
		why = "PubkeyAuthentication is no"
	case c.PreferredAuthentications != nil && !slices.Contains(c.PreferredAuthentications, "publickey"):
		why = "PreferredAuthentications is " + strings.Join(c.PreferredAuthentications, ",")
	default:
		return nil
	}
	return fault.New(fault.Unreachable, "auth_method", "cannot log in to %s: %s, but fleet uses only public keys", c, why).
		WithHint("allow publickey for this host in the ssh configuration, or add -o PubkeyAuthentication=yes -o PreferredAuthentications=publickey")
}

// restrictSignerAlgorithms limits a signer to the signature algorithms that PubkeyAcceptedAlgorithms
// allows. If no algorithm is left, it returns nil and the reason. RSA always signs with
// SHA-2.
func restrictSignerAlgorithms(s ssh.Signer, c *sshconfig.Config) (ssh.Signer, string) {
	key := s.PublicKey()
	if bits := rsaBits(key); bits > 0 && bits < c.RequiredRSASize {
		return nil, fmt.Sprintf("it has %d bits, but RequiredRSASize is %d", bits, c.RequiredRSASize)
	}

	asked, suffix := c.PubkeyAcceptedAlgorithms, ""
	switch key.Type() {
	case ssh.CertAlgoRSAv01:
		suffix = "-cert-v01@openssh.com"
	case ssh.KeyAlgoRSA:
	default:
		if asked != nil && !slices.Contains(asked, key.Type()) {
			return nil, "PubkeyAcceptedAlgorithms does not allow " + key.Type()
		}
		return s, ""
	}

	algos := []string{ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	if asked != nil {
		algos = nil
		for _, a := range asked {
			if a == ssh.KeyAlgoRSASHA512+suffix || a == ssh.KeyAlgoRSASHA256+suffix {
				algos = append(algos, strings.TrimSuffix(a, suffix))
			}
		}
	}

	able, ok := s.(ssh.AlgorithmSigner)
	if len(algos) == 0 || !ok {
		return nil, "PubkeyAcceptedAlgorithms does not allow rsa-sha2"
	}

	cut, err := ssh.NewSignerWithAlgorithms(able, algos)
	if err != nil {
		return nil, err.Error()
	}

	return cut, ""
}

func rsaBits(key ssh.PublicKey) int {
	if k, ok := hostkey.UnwrapCertificate(key).(ssh.CryptoPublicKey); ok {
		if r, ok := k.CryptoPublicKey().(*rsa.PublicKey); ok {
			return r.N.BitLen()
		}
	}
	return 0
}

// checkHostKeySize returns an error for an RSA host key that is shorter than
// RequiredRSASize.
func checkHostKeySize(c *sshconfig.Config, key ssh.PublicKey) error {
	if bits := rsaBits(key); bits > 0 && bits < c.RequiredRSASize {
		return fault.New(fault.HostKey, "host_key_size",
			"cannot connect to %s: its host key has %d bits, but RequiredRSASize is %d", c, bits, c.RequiredRSASize)
	}
	return nil
}

// isCASignatureAllowed reports whether CASignatureAlgorithms allows the signature algorithm
// of a host certificate. SHA-1 is allowed only if it is configured.
func isCASignatureAllowed(c *sshconfig.Config, key ssh.PublicKey) bool {
	cert, ok := key.(*ssh.Certificate)
	if !ok || cert.Signature == nil {
		return true
	}
	if c.CASignatureAlgorithms != nil {
		return slices.Contains(c.CASignatureAlgorithms, cert.Signature.Format)
	}
	return cert.Signature.Format != ssh.KeyAlgoRSA
}

// keepaliveSettings returns how often to send a keepalive and how long to wait for the
// answer. ServerAliveInterval and ServerAliveCountMax can shorten both times but not
// lengthen them, so a dead connection is always noticed within 45 seconds.
func keepaliveSettings(c *sshconfig.Config) (interval, timeout time.Duration) {
	interval, timeout = keepaliveInterval, keepaliveTimeout
	if c.ServerAliveInterval > 0 && c.ServerAliveInterval < interval {
		interval = c.ServerAliveInterval
		if wait := interval * time.Duration(min(c.ServerAliveCountMax, 100)); wait > 0 {
			timeout = min(timeout, wait)
		}
	}
	return interval, timeout
}

// offeredAlgorithms returns the key exchanges, ciphers and MACs to offer to a host.
func offeredAlgorithms(c *sshconfig.Config) (kex, ciphers, macs []string, err error) {
	var conf ssh.ClientConfig
	if err := setAlgorithms(&conf, c); err != nil {
		return nil, nil, nil, err
	}
	return conf.KeyExchanges, conf.Ciphers, conf.MACs, nil
}
