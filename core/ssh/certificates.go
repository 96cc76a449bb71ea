package ssh

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/text/printable"
)

// CertificateOf returns key as a certificate, or nil if it is a plain key. Unlike a type assertion, it also
// recognizes the unparsed keys that an ssh-agent lists.
func CertificateOf(key ssh.PublicKey) *ssh.Certificate {
	parsed, _ := ssh.ParsePublicKey(key.Marshal()) // nil for an unknown type
	cert, _ := parsed.(*ssh.Certificate)
	return cert
}

// CertificateExpiry returns when a certificate expires, or the zero time if key is a plain key or is valid forever.
func CertificateExpiry(key ssh.PublicKey) time.Time {
	cert := CertificateOf(key)
	if cert == nil || cert.ValidBefore > math.MaxInt64/2 { // time.Unix would overflow
		return time.Time{}
	}
	return time.Unix(int64(cert.ValidBefore), 0)
}

// mergeCertsIntoOffers adds the certificates from files to keys, and decides when each certificate is offered.
//
// Each offer counts toward the server's MaxAuthTries, and fleet orders plain keys differently from ssh. A certificate
// therefore passes a key only if that key is still offered no later than ssh offers it. The target has two exceptions,
// on which working logins may depend: certificate files come first, and an RSA certificate keeps its place.
func (l *loginKeyLoader) mergeCertsIntoOffers(keys, agentKeys []ssh.Signer) []ssh.Signer {
	files := l.config.CertificateFiles
	if len(files) == 0 {
		for _, f := range l.config.IdentityFiles {
			files = append(files, f+"-cert")
		}
	}

	var offers []ssh.Signer
	if !l.isJumpHost {
		offers = l.certSignersFromFiles(files, keys)
	}
	for _, key := range keys {
		keepsPlace := !l.isJumpHost && key.PublicKey().Type() == ssh.CertAlgoRSAv01
		if keepsPlace || CertificateOf(key.PublicKey()) == nil {
			offers = appendIfMissing(offers, key)
		}
	}

	fromFiles := l.certSignersFromFiles(slices.Concat(files, l.config.IdentityFiles), slices.Concat(keys, agentKeys))
	asSSH := l.sortLikeOpenSSH(slices.Concat(keys, fromFiles), agentKeys)
	for rank, cert := range asSSH {
		if findSigner(offers, cert.PublicKey()) != nil {
			continue
		}
		at := len(offers)
		for at > 0 && indexOfKey(asSSH, offers[at-1].PublicKey()) >= max(at, rank) {
			at--
		}
		offers = slices.Insert(offers, at, cert)
	}
	return offers
}

// certSignersFromFiles returns a signer for each certificate in the files that one of the keys can sign for.
func (l *loginKeyLoader) certSignersFromFiles(files []string, keys []ssh.Signer) []ssh.Signer {
	var out []ssh.Signer
	for _, f := range files {
		cert, ok := l.readPublicKeyOrCert(f).(*ssh.Certificate)
		if !ok {
			continue
		}

		if key := findSigner(keys, cert.Key); key != nil {
			if signer, err := ssh.NewCertSigner(cert, key); err == nil {
				out = appendIfMissing(out, signer)
			}
		} else if inAgent := findSigner(keys, cert); inAgent != nil {
			out = appendIfMissing(out, inAgent)
		}
	}

	return out
}

// sortLikeOpenSSH sorts keys as ssh offers them: CertificateFile, the identity files that the ssh-agent holds, its other
// keys, and then each remaining identity file, followed by its certificate.
func (l *loginKeyLoader) sortLikeOpenSSH(keys, agentKeys []ssh.Signer) []ssh.Signer {
	var out, identities []ssh.Signer
	appendKey := func(list []ssh.Signer, pub ssh.PublicKey) []ssh.Signer {
		if key := findSigner(keys, pub); key != nil {
			return appendIfMissing(list, key)
		}
		return list
	}

	for _, f := range l.config.IdentityFiles {
		identities = appendKey(identities, l.readPublicKeyOrCert(f))
		identities = appendKey(identities, l.keyFileCache[f].public)
		identities = appendKey(identities, l.readPublicKeyOrCert(f+"-cert"))
	}

	for _, f := range l.config.CertificateFiles {
		out = appendKey(out, l.readPublicKeyOrCert(f))
	}
	for _, key := range agentKeys {
		if findSigner(identities, key.PublicKey()) != nil {
			out = appendKey(out, key.PublicKey())
		}
	}
	for _, key := range slices.Concat(agentKeys, identities, keys) {
		out = appendKey(out, key.PublicKey())
	}
	return out
}

// indexOfKey returns the position of pub in keys, or -1. pub can be nil.
func indexOfKey(keys []ssh.Signer, pub ssh.PublicKey) int {
	if pub == nil {
		return -1
	}
	wanted := pub.Marshal()
	return slices.IndexFunc(keys, func(s ssh.Signer) bool { return bytes.Equal(s.PublicKey().Marshal(), wanted) })
}

func appendIfMissing(keys []ssh.Signer, key ssh.Signer) []ssh.Signer {
	if indexOfKey(keys, key.PublicKey()) >= 0 {
		return keys
	}
	return append(keys, key)
}

func isExpiredCert(key ssh.Signer, now time.Time) bool {
	end := CertificateExpiry(key.PublicKey())
	return !end.IsZero() && !now.Before(end)
}

// moveExpiredCertsLast moves expired certificates to the end, so that they do not use up MaxAuthTries. They are still offered,
// because the local clock may be wrong.
func moveExpiredCertsLast(keys []ssh.Signer, now time.Time) []ssh.Signer {
	var valid, expired []ssh.Signer
	for _, key := range keys {
		if isExpiredCert(key, now) {
			expired = append(expired, key)
		} else {
			valid = append(valid, key)
		}
	}
	return append(valid, expired...)
}

// expiredCertHints returns a line for each expired certificate among keys.
func expiredCertHints(keys []ssh.Signer, now time.Time) []string {
	var lines []string
	for _, key := range keys {
		if isExpiredCert(key, now) {
			end := CertificateExpiry(key.PublicKey())
			lines = append(lines, fmt.Sprintf("your certificate %q expired at %s (%s ago): renew it, and try again",
				CertificateOf(key.PublicKey()).KeyId, printable.LocalTime(end), printable.Age(now.Sub(end))))
		}
	}
	return lines
}
