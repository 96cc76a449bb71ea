// Package keystore opens the private keys of the plane's certificate authority. A key is either in
// a private PEM file, or in a hardware token that a PKCS #11 URI names (RFC 7512). A key file can
// contain such a URI instead of a key, so that code that reads the data directory does not need to
// distinguish the two cases. A token's PIN is never passed as an argument: it is read from the file
// named by the URI's "pin-source" attribute.
//
// PKCS #11 needs cgo, and planed is normally built without cgo. Only a build with
// cgo and the tag pkcs11 can open tokens. Other builds return an error for such a URI.
//
// # Using a token
//
// Build planed with make planed-pkcs11, and name a key with a URI:
//
//	pkcs11:token=…;object=…;id=%01?module-path=…&pin-source=FILE
//
// Add ReadWritePaths= to the unit for a file-based token, or PrivateDevices=no and DeviceAllow= for a device.
//
// The package must not know what the keys are for.
package keystore

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"errors"
	"fmt"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/planed/ca"
)

const (
	maxFile    = 64 << 10
	schemeP11  = "pkcs11:"
	schemeFile = "file:"
)

// isPKCS11URI reports whether name refers to a key in a hardware token (PKCS #11).
func isPKCS11URI(name string) bool { return strings.HasPrefix(name, schemeP11) }

// Open opens a key. name is a file path, a file: URI or a pkcs11: URI.
func Open(ctx context.Context, name string) (crypto.Signer, error) {
	if isPKCS11URI(name) {
		return openTokenKey(ctx, name, false)
	}

	path := strings.TrimPrefix(name, schemeFile)
	b, err := durable.ReadUserSecretFile(path, maxFile)
	if err != nil {
		return nil, err
	}

	if uri := strings.TrimSpace(string(textfile.Decode(b))); isPKCS11URI(uri) && !strings.Contains(uri, "\n") {
		return openTokenKey(ctx, uri, false)
	}

	k, err := ca.DecodeKey(b)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %s", path, err)
	}

	return k, nil
}

// OpenOrCreateTokenKey opens a key in a hardware token, creating the key if it does not exist.
func OpenOrCreateTokenKey(ctx context.Context, uri string) (crypto.Signer, error) {
	return openTokenKey(ctx, uri, true)
}

func openTokenKey(ctx context.Context, uri string, create bool) (crypto.Signer, error) {
	if strings.Contains(uri, "pin-value=") {
		return nil, fault.Usagef("the PIN of a hardware token must not be in its URI").
			WithHint("write the PIN to a private file and add it to the URI: …?module-path=…&pin-source=FILE")
	}

	k, err := openPKCS11Key(ctx, uri, create)
	if err != nil {
		return nil, err
	}

	pub, ok := k.Public().(*ecdsa.PublicKey)
	if !ok || pub.Curve != elliptic.P256() {
		return nil, errors.New("the key in the hardware token is not ECDSA P-256")
	}

	return k, nil
}
